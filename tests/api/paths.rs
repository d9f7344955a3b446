//! Every public path of commit 646fb4d still exists in `mtaio`, which re-exports another crate: otherwise this file
//! does not compile. The list was generated from that commit's rustdoc JSON.

#![allow(unused_imports, deprecated, reason = "that they exist is the test")]

use mtaio::cache::{
    CacheNode as _, CacheStage as _, CacheStats as _, Cached as _, Cause as _, Codec as _,
    CodecError as _, DistributedCache as _, DistributedCacheBuilder as _, DistributedError as _,
    DistributedSettings as _, DistributedStats as _, EarlierStage as _, EnvelopeError as _,
    Eviction as _, FaultNode as _, FaultNodeStats as _, Invalidate as _, Invalidation as _,
    Invalidations as _, Invalidator as _, Json as _, KeyedHasher as _, KeyedState as _,
    LastStage as _, LayeredCache as _, LayeredCacheBuilder as _, LayeredError as _,
    LayeredSettings as _, LayeredStats as _, Lease as _, Link as _, LoadError as _,
    MaybeStale as _, MemoryNode as _, NodeError as _, NodeFaults as _, NodeFuture as _,
    NodeStats as _, NodeWrite as _, Picked as _, Plain as _, Postcard as _, QuorumError as _,
    RemovalCause as _, Rendezvous as _, ReplicaError as _, ReplicaFailure as _, StageFor as _,
    TtlCache as _, TtlCacheBuilder as _, cached as _,
};
use mtaio::callback::Callback as _;
use mtaio::config::ConfigError as _;
use mtaio::error::Error as _;
use mtaio::event::{
    AnyEvent as _, BatchListener as _, BatchStats as _, Batched as _, Delivery as _,
    EmitterBuilder as _, EmitterStats as _, Ev as _, Event as _, EventEmitter as _,
    EventStream as _, Failure as _, Flow as _, Handler as _, HandlerError as _, HandlerOutput as _,
    IntoEvent as _, Listen as _, Listener as _, ListenerId as _, Message as _, Pattern as _,
    PipeTarget as _, Priority as _, PublishError as _, Report as _, SharedEvent as _,
    Subscriber as _, SubscriberStats as _, Subscription as _, Suppressed as _, Topic as _,
    Topics as _, TopicsStats as _, View as _, WaitFor as _, WeakEmitter as _,
};
use mtaio::executor::{
    Call as _, Calls as _, CancellationToken as _, Cancelled as _, Drain as _, DropGuard as _,
    ExecutorStats as _, Gather as _, GatherError as _, Gathering as _, InPlace as _, Inline as _,
    Run as _, RunError as _, RunUntilCancelled as _, Settle as _, ShutdownReport as _,
    TaskExecutor as _, TaskFailures as _, Tasks as _, Values as _,
};
use mtaio::keyed::{InUse as _, KeyPart as _, PerKey as _, PerKeyBuilder as _};
use mtaio::limit::{
    AcquireError as _, AcquireOwnedPermit as _, AcquirePermit as _, Adaptation as _,
    AdaptiveConcurrency as _, AdaptiveConcurrencySettings as _, AdaptiveConcurrencyStats as _,
    AdaptivePermit as _, AdaptiveRateLimiter as _, AdaptiveRateSettings as _,
    AdaptiveRateStats as _, Ask as _, ConcurrencyLimiter as _, ConcurrencySettings as _,
    ConcurrencyStats as _, KeyedRateLimiter as _, KeyedStats as _, LimitedRun as _, Limiter as _,
    LimiterExt as _, LimiterSet as _, Outcome as _, OwnedPermit as _, Permit as _, Rate as _,
    RateAcquire as _, RateLimiter as _, RateRule as _, RateSettings as _, RateStats as _,
    ResourceLimiter as _, ResourceSettings as _, TryAcquireError as _, WeightError as _,
    Window as _, WindowAcquire as _, WindowLimiter as _, WindowPermit as _, WindowStats as _,
    acquire_all as _,
};
use mtaio::monitor::{
    Alert as _, AlertState as _, Collection as _, Collector as _, CollectorId as _, Counter as _,
    Cpu as _, Distribution as _, Family as _, Gauge as _, Histogram as _, HistogramOptions as _,
    HistogramValue as _, Io as _, Kind as _, Labelled as _, Labels as _, Load as _, Memory as _,
    Monitor as _, MonitorBuilder as _, MonitorStats as _, NameSummary as _, Outcome as _,
    Page as _, Point as _, PolicyCounts as _, Proc as _, Process as _, Profiler as _,
    ProfilerStats as _, Reading as _, Registry as _, RegistryStats as _, Rule as _, RunTotals as _,
    Sample as _, Series as _, Severity as _, Signal as _, Snapshot as _, Span as _, SpanId as _,
    SpanRecord as _, Stats as _, Summary as _, System as _, SystemSource as _, Traced as _,
    Unsupported as _, Value as _, ValueSink as _,
};
use mtaio::observable::{
    Change as _, Changes as _, Conflict as _, Derived as _, MapChange as _, MapChanges as _,
    MapTransaction as _, Observable as _, ObservableMap as _, ObservableStats as _,
    Transaction as _, Watch as _,
};
use mtaio::pipeline::{
    Arity as _, AtMostOne as _, Batch as _, Begin as _, BoxOpened as _, BoxPipeline as _,
    BoxRun as _, Buffer as _, Builder as _, ByKey as _, Chain as _, DeadLetter as _, EachLink as _,
    Emit as _, Fail as _, Fault as _, Filter as _, FilterMap as _, Gather as _, Immediate as _,
    Letter as _, Link as _, Many as _, Map as _, Maybe as _, OnError as _, One as _, OneByOne as _,
    Opened as _, Order as _, Ordered as _, Pace as _, Parallel as _, Pipeline as _,
    PipelineError as _, Retried as _, Run as _, RunEnd as _, RunReport as _, Settled as _,
    Skip as _, Stage as _, StageList as _, StageReport as _, Start as _, Transform as _,
    TransformWorker as _, Unordered as _, Worker as _, pipeline as _,
};
use mtaio::policy::tower::{
    Feed as _, IsIdempotent as _, KeyedRateLayer as _, KeyedRateService as _, PolicyLayer as _,
    PolicyService as _, breaker as _, deadline as _, fallback as _, hedge as _, limit as _,
    rate_limit_by_key as _, retry as _, timeout as _,
};
use mtaio::policy::{
    Again as _, Always as _, Answer as _, Around as _, Attempt as _, Bare as _, Batcher as _,
    BatcherBuilder as _, BatcherCall as _, BatcherError as _, BatcherStats as _, BothStages as _,
    BoxPolicy as _, BoxRun as _, BoxStages as _, BreakerConfig as _, BreakerError as _,
    BreakerRun as _, BreakerSettings as _, BreakerStage as _, BreakerState as _, BreakerStats as _,
    BudgetSettings as _, Builder as _, Bulk as _, BulkBuilder as _, BulkCall as _, BulkError as _,
    BulkStats as _, Call as _, Calls as _, CircuitBreaker as _, Classify as _, DeadlineStage as _,
    EarlierStage as _, Fallback as _, FallbackStage as _, Function as _, GaveUp as _, Hedge as _,
    HedgeSettings as _, HedgeStage as _, IsFailure as _, Judge as _, KeyStage as _,
    KeyedRateStage as _, LastGood as _, LastStage as _, Limit as _, Listener as _, LogErrors as _,
    Next as _, Once as _, OnlyRetryable as _, Open as _, Plan as _, Policy as _, PolicyError as _,
    PolicyEvent as _, PolicySettings as _, Retry as _, RetryBudget as _, RetryBudgetBuilder as _,
    RetryBudgetStats as _, RetryBuilder as _, RetryError as _, RetryRun as _, RetrySettings as _,
    RetryStage as _, SettingsStage as _, Stage as _, StageFor as _, Stageable as _,
    TimeoutStage as _, Value as _, Verdict as _, tower as _,
};
// These were added later.
use mtaio::queue::{
    BatchWriter as _, BatchWriterBuilder as _, BatchWriterStats as _, FlushError as _, Mark as _,
};
use mtaio::queue::{
    Channel as _, Closed as _, Latch as _, LifoQueue as _, Overflow as _, PriorityQueue as _,
    PutError as _, Queue as _, QueueStats as _, TaskDoneError as _, TryGetError as _,
};
use mtaio::retryable::Retryable as _;
use mtaio::scope::{
    Abandoned as _, AsyncClose as _, Close as _, CloseError as _, CloseErrors as _,
    CloseFailure as _, CloseOutput as _, Outcome as _, ResourceScope as _, ScopeError as _,
    Scoped as _, StillShared as _,
};
use mtaio::settings::{
    ByteSize as _, CacheSettings as _, Change as _, HumanDuration as _, Reload as _,
    ServiceSettings as _, SettingsFile as _, SettingsFileError as _, WindowSettings as _,
};
use mtaio::stream::{
    AsFinished as _, Batch as _, BatchWithin as _, Broadcast as _, BroadcastStats as _, ByKey as _,
    CallPanicked as _, Called as _, Debounce as _, Distinct as _, Group as _, GroupBy as _,
    InOrder as _, MapAsync as _, MapStats as _, Progress as _, Reported as _, RetryStream as _,
    Sample as _, Sliding as _, StreamExt as _, Throttle as _, ThrottleLatest as _, TimeWindow as _,
    Timed as _, TimedStream as _, TimeoutEach as _, Tumbling as _, Window as _, Windowed as _,
    retry_stream as _,
};
use mtaio::supervisor::{
    EndReason as _, NextStep as _, Restart as _, Supervisor as _, SupervisorStats as _,
    TaskEnd as _, TaskFailed as _, TaskStats as _,
};
use mtaio::time::{
    Backoff as _, Cascade as _, CascadeError as _, Cascading as _, Counted as _, Deadline as _,
    Delays as _, Elapsed as _, GroupError as _, Interval as _, Jitter as _, MissedTick as _,
    NoFallback as _, Sleeping as _, Step as _, Ticks as _, TimeLimit as _, Timeout as _,
    TimeoutGroup as _, Timeouts as _, TimeoutsStats as _, WithDeadline as _, cascade as _,
    interval as _, sleep as _, sleep_until as _, timeout as _, until_deadline as _,
};
use mtaio::{
    Ambient as _, CancellationToken as _, ConfigError as _, DynRuntime as _, Error as _,
    EventEmitter as _, Instant as _, JoinError as _, ResourceScope as _, Retryable as _,
    Runtime as _, RuntimeExt as _, StreamExt as _, Task as _, TaskExecutor as _, TaskName as _,
    TtlCache as _, cache as _, callback as _, config as _, error as _, event as _, executor as _,
    keyed as _, limit as _, monitor as _, observable as _, pipeline as _, policy as _, queue as _,
    retryable as _, scope as _, settings as _, stream as _, supervisor as _, time as _,
    with_causes as _,
};

/// Names in the crate root stay usable even if a module's names are glob-imported too.
mod globs {
    macro_rules! beside_the_root {
        ($($part:ident)*) => {$(
            mod $part {
                use mtaio::$part::*;
                use mtaio::*;

                use self::{
                    cache::TtlCache as _, callback::Callback as _, config::ConfigError as _, error::Error as _,
                    event::Event as _, executor::Drain as _, keyed::PerKey as _, limit::Rate as _,
                    monitor::Registry as _, observable::Observable as _, pipeline::Pipeline as _,
                    policy::Policy as _, queue::Queue as _, retryable::Retryable as _, scope::Close as _,
                    settings::ServiceSettings as _, stream::StreamExt as _, supervisor::Supervisor as _,
                    time::Deadline as _,
                };
            }
        )*};
    }

    beside_the_root! {
        cache event executor keyed limit monitor observable pipeline policy queue scope settings stream supervisor time
    }
}

/// The submodules that commit 1b6d3ad6 had, each with one of its names.
mod submodules {
    use mtaio::cache::{
        codecs::Codec as _, errors::DistributedError as _, nodes::FaultNode as _,
        options::DistributedCacheBuilder as _, signatures::CacheStage as _, stats::CacheStats as _,
    };
    use mtaio::event::{
        errors::Failure as _, options::Batched as _, signatures::BatchListener as _,
        stats::BatchStats as _,
    };
    use mtaio::executor::signatures::Call as _;
    use mtaio::limit::{
        errors::TryAcquireError as _, options::Adaptation as _,
        signatures::AcquireOwnedPermit as _, stats::AdaptiveConcurrencyStats as _,
    };
    use mtaio::monitor::{
        collectors::Collection as _, machine::Cpu as _, options::HistogramOptions as _,
        signatures::CollectorId as _, snapshots::Distribution as _, spans::NameSummary as _,
    };
    use mtaio::pipeline::{errors::DeadLetter as _, signatures::Arity as _, stats::RunEnd as _};
    use mtaio::policy::tower::signatures::Feed as _;
    use mtaio::policy::{
        errors::BatcherError as _, options::BatcherBuilder as _, signatures::Answer as _,
        stages::Again as _, stats::BatcherStats as _,
    };
    use mtaio::stream::signatures::AsFinished as _;
    use mtaio::time::{
        errors::CascadeError as _, signatures::Cascade as _, stats::TimeoutsStats as _,
    };
}
