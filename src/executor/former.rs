//! Former paths and names, kept so that existing code compiles.

#[doc(hidden)]
pub mod signatures {
    pub use crate::executor::{
        Call, Calls, Cancelled, Gather, Gathering, InPlace, Run, RunUntilCancelled, Settle, Tasks,
        Values,
    };
}
