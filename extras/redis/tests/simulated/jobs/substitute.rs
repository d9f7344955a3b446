//! A client that runs another job script in place of today's.

use std::sync::{Arc, OnceLock};

use mtaio::cache::NodeFuture;
use mtaio_redis::{RedisNode, Script, ScriptNode};

#[derive(Clone)]
pub(super) struct Substitute {
    node: RedisNode,
    choose: Arc<dyn Fn(&Script) -> Script + Send + Sync>,
}

impl Substitute {
    /// `choose` gets today's script for each call, and returns the one to run.
    pub(super) fn new(
        node: RedisNode,
        choose: impl Fn(&Script) -> Script + Send + Sync + 'static,
    ) -> Self {
        Self { node, choose: Arc::new(choose) }
    }

    /// Runs today's script with some texts replaced, each of which must occur once.
    pub(super) fn editing(node: RedisNode, edits: &'static [(&str, &str)]) -> Self {
        let edited = OnceLock::new();
        Self::new(node, move |script| {
            *edited.get_or_init(|| {
                let mut text = script.text().to_owned();
                for (from, to) in edits {
                    assert_eq!(text.matches(from).count(), 1, "{from}");
                    text = text.replace(from, to);
                }
                Script::new(text.leak(), "")
            })
        })
    }
}

impl ScriptNode for Substitute {
    fn run_script<'a>(
        &'a self,
        script: &'a Script,
        key: &'a [u8],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<i64>> {
        self.node.run_script(script, key, arguments)
    }

    fn run_text_script<'a>(
        &'a self,
        script: &'a Script,
        keys: &'a [&'a [u8]],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<Vec<u8>>> {
        // Only the script that polls for changes has no arguments.
        let script = if arguments.is_empty() { *script } else { (self.choose)(script) };
        Box::pin(async move { self.node.run_text_script(&script, keys, arguments).await })
    }
}
