//! Former paths and names, kept so that existing code compiles.

#[doc(hidden)]
pub mod collectors {
    #[cfg(feature = "policy")]
    pub use crate::monitor::PolicyCounts;
    #[cfg(feature = "pipeline")]
    pub use crate::monitor::RunTotals;
    pub use crate::monitor::{Collection, Collector, Problem, Section, Stats};
}

#[doc(hidden)]
pub mod machine {
    pub use crate::monitor::{
        Cpu, Io, Load, Memory, Proc, Process, System, SystemSource, Unsupported,
    };
}

#[doc(hidden)]
pub mod options {
    pub use crate::monitor::{HistogramOptions, MonitorBuilder};
}

#[doc(hidden)]
pub mod signatures {
    pub use crate::monitor::{CollectorId, Traced, ValueSink};
}

#[doc(hidden)]
pub mod snapshots {
    pub use crate::monitor::{
        Distribution, Family, HistogramValue, Kind, Labels, MonitorStats, Point, Reading,
        RegistryStats, Sample, Series, Snapshot, Value,
    };
}

#[doc(hidden)]
pub mod spans {
    pub use crate::monitor::{
        NameSummary, Outcome, ProfilerStats, Span, SpanId, SpanRecord, Summary,
    };
}
