//! Former paths and names, kept so that existing code compiles.

#[doc(hidden)]
pub mod errors {
    pub use crate::limit::{TryAcquireError, WeightError};
}

#[doc(hidden)]
pub mod options {
    pub use crate::limit::{
        Adaptation, AdaptiveConcurrencySettings, AdaptiveRateSettings, ConcurrencySettings,
        RateRule, RateSettings, ResourceSettings,
    };
}

#[doc(hidden)]
pub mod signatures {
    pub use crate::limit::{
        AcquireOwnedPermit, AcquirePermit, AdaptivePermit, Ask, LimitedRun, LimiterSet,
        OwnedPermit, Permit, RateAcquire, WindowAcquire, WindowPermit,
    };
}

#[doc(hidden)]
pub mod stats {
    pub use crate::limit::{
        AdaptiveConcurrencyStats, AdaptiveRateStats, ConcurrencyStats, KeyedStats, RateStats,
        WindowStats,
    };
}
