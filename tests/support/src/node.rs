//! Helpers for cache nodes that tests define.

/// Implements `CacheNode::insert_if` with the node's own `get` and `insert`, as a backend without an
/// atomic operation does. `NodeFuture` must be in scope.
#[macro_export]
macro_rules! non_atomic_insert_if {
    () => {
        fn insert_if<'a>(
            &'a self,
            key: &'a [u8],
            expected: Option<&'a [u8]>,
            value: &'a [u8],
            ttl: Option<std::time::Duration>,
        ) -> NodeFuture<'a, bool> {
            Box::pin(async move {
                if self.get(key).await?.as_deref() != expected {
                    return Ok(false);
                }
                self.insert(key, value, ttl).await?;
                Ok(true)
            })
        }

        fn has_atomic_insert_if(&self) -> bool {
            false
        }
    };
}
