//! Former paths and names, kept so that existing code compiles.

#[doc(hidden)]
pub mod errors {
    pub use crate::pipeline::{
        DeadLetter, Fail, Failure, Fault, OnError, Outcome, ServeError, Settled, Skip,
    };
}

#[doc(hidden)]
pub mod signatures {
    pub use crate::pipeline::{
        Arity, AtMostOne, BatchFunction, BatchWorker, Begin, BoxOpened, BoxRun, Buffer, ByKey,
        Chain, Filter, FilterMap, Gather, Immediate, Link, Many, Map, Maybe, One, OneByOne, Opened,
        Order, Ordered, Pace, Retried, Run, Serve, Start, TransformWorker, Unordered, Worker,
    };
}

#[doc(hidden)]
pub mod stats {
    pub use crate::pipeline::{RunEnd, ServeReport, StageReport};
}
