//! Former paths and names, kept so that existing code compiles.

use mtaio_runtime::DynRuntime;

use super::{Batcher, BatcherBuilder, BatcherCall, BatcherError, BatcherStats};

#[doc(hidden)]
pub mod errors {
    pub use crate::policy::{
        BatcherError, BreakerError, Classify, GaveUp, IsFailure, Judge, LogErrors, OnlyRetryable,
        Open, RetryError,
    };
}

#[doc(hidden)]
pub mod options {
    pub use crate::policy::{
        BatcherBuilder, BreakerBuilder, BreakerConfig, BreakerSettings, BudgetSettings,
        HedgeSettings, RetryBudgetBuilder, RetryBuilder, RetrySettings,
    };
}

#[doc(hidden)]
pub mod signatures {
    pub use crate::policy::{
        Answer, Bare, BatcherCall, BoxRun, BoxStages, BreakerRun, BreakerStage, Call,
        DeadlineStage, FallbackStage, Function, HedgeStage, Inner, KeyedRateStage, LastGood, Plan,
        RetryRun, RetryStage, SettingsStage, TimeoutStage, Value,
    };
}

#[doc(hidden)]
pub mod stages {
    pub use crate::policy::{
        Again, Around, Calls, KeyStage, Limit, Next, Once, Stage, StageFor, Stageable,
    };
}

#[doc(hidden)]
pub mod stats {
    pub use crate::policy::{
        BatcherStats, BreakerState, BreakerStats, Listener, PolicyEvent, RetryBudgetStats,
    };
}

/// Former name of [`Batcher`].
#[deprecated(since = "0.1.0", note = "use `Batcher`")]
#[doc(hidden)]
pub type Bulk<In, Out, E, R = DynRuntime> = Batcher<In, Out, E, R>;

/// Former name of [`BatcherBuilder`].
#[deprecated(since = "0.1.0", note = "use `BatcherBuilder`")]
#[doc(hidden)]
pub type BulkBuilder<In, Out, E, R = DynRuntime> = BatcherBuilder<In, Out, E, R>;

/// Former name of [`BatcherCall`].
#[deprecated(since = "0.1.0", note = "use `BatcherCall`")]
#[doc(hidden)]
pub type BulkCall<In, Out, E, R = DynRuntime> = BatcherCall<In, Out, E, R>;

/// Former name of [`BatcherError`].
#[deprecated(since = "0.1.0", note = "use `BatcherError`")]
#[doc(hidden)]
pub type BulkError<E> = BatcherError<E>;

/// Former name of [`BatcherStats`].
#[deprecated(since = "0.1.0", note = "use `BatcherStats`")]
#[doc(hidden)]
pub type BulkStats = BatcherStats;
