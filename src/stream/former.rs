//! Former paths and names, kept so that existing code compiles.

#[doc(hidden)]
pub mod signatures {
    pub use crate::stream::{
        AsFinished, Batch, BatchWithin, ByKey, Called, Debounce, Distinct, GroupBy, InOrder,
        MapAsync, Reported, Sample, Sliding, Throttle, ThrottleLatest, TimedStream, TimeoutEach,
        Tumbling, Window, Windowed,
    };
}
