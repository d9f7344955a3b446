//! The state machine that runs a call through the stages of its policy.
//!
//! A future for each stage would cost more than the stages' own work. Here they share one state,
//! and each stage is a method that polls the next one. The rules stay with the retry, the hedge,
//! the breaker and the limiters.
//!
//! | file | polls, from the outside in |
//! | --- | --- |
//! | `run.rs` | the call's future, which alone depends on the types of the function and its value |
//! | `outer.rs` | limiters, the deadline, more limiters and the retry |
//! | `attempt.rs` | limiters and the hedge |
//! | `leg.rs` | limiters, the breaker, limiters, the adaptive rate, the timeout and the function |
//!
//! An attempt has one *leg*, and a hedge adds more. `call.rs` holds what all legs of a call share.

mod attempt;
mod call;
mod leg;
mod outer;
mod run;

pub(super) use self::run::{Called, Run};
