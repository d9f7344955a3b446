//! Former paths and names, kept so that existing code compiles.

#[doc(hidden)]
pub mod signatures {
    pub use crate::policy::tower::{
        Feed, IsIdempotent, KeyedRateLayer, KeyedRateService, PolicyService,
    };
}
