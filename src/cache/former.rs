//! Former paths and names, kept so that existing code compiles.

#[doc(hidden)]
pub mod codecs {
    #[cfg(feature = "json")]
    pub use crate::cache::Json;
    #[cfg(feature = "serde")]
    pub use crate::cache::Postcard;
    pub use crate::cache::{Codec, CodecError, EnvelopeError, Plain};
}

#[doc(hidden)]
pub mod errors {
    pub use crate::cache::{
        DistributedError, LayeredError, QuorumError, ReplicaError, ReplicaFailure,
    };
}

#[doc(hidden)]
pub mod nodes {
    pub use crate::cache::{
        FaultNode, Invalidation, Invalidations, Invalidator, Link, NodeFaults, NodeFuture,
        NodeWrite, Picked, Rendezvous,
    };
}

#[doc(hidden)]
pub mod options {
    pub use crate::cache::{
        DistributedCacheBuilder, DistributedSettings, LayeredCacheBuilder, LayeredSettings,
    };
}

#[doc(hidden)]
pub mod signatures {
    pub use crate::cache::{CacheStage, Cached, KeyedHasher, KeyedState};
}
