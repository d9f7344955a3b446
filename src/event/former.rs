//! Former paths and names, kept so that existing code compiles.

#[doc(hidden)]
pub mod errors {
    pub use crate::event::{Failure, HandlerError, PublishError, RecursionError};
}

#[doc(hidden)]
pub mod options {
    pub use crate::event::{Batched, EmitterBuilder, Listen, Pattern};
}

#[doc(hidden)]
pub mod signatures {
    pub use crate::event::{
        BatchListener, Delivery, EventStream, Handler, HandlerOutput, IntoEvent, ListenerId,
        PipeTarget, SharedEvent, Suppressed, Topic, WaitFor,
    };
}

#[doc(hidden)]
pub mod stats {
    pub use crate::event::{BatchStats, EmitterStats, SubscriberStats, TopicsStats};
}
