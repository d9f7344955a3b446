//! Former paths and names, kept so that existing code compiles.

#[doc(hidden)]
pub mod errors {
    pub use crate::time::{CascadeError, GroupError, TimeLimit};
}

#[doc(hidden)]
pub mod signatures {
    pub use crate::time::{
        Cascade, Cascading, Counted, Delays, NoFallback, Sleeping, Step, Ticks, Timeout,
        WithDeadline,
    };
}

#[doc(hidden)]
pub mod stats {
    pub use crate::time::TimeoutsStats;
}
