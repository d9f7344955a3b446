//! The user guide and reference pages. Start with [`getting_started`].
//!
//! The examples on these pages are compiled and run with the tests.

#![allow(rustdoc::redundant_explicit_links, reason = "pages link to each other by title")]

/// Creates a module for each page, and links the pages by their titles.
///
/// The files under `docs/` define the same links as file names, for readers of the repository. Markdown
/// uses the first definition, so the ones here take precedence.
macro_rules! pages {
    ($($(#[$only:meta])? $page:ident $title:literal)+) => {
        macro_rules! links {
            () => { concat!($("[", $title, "]: crate::guide::", stringify!($page), "\n"),+) };
        }

        $(
            $(#[$only])?
            #[doc = links!()]
            #[doc = include_str!(concat!("../docs/", stringify!($page), ".md"))]
            pub mod $page {}
        )+
    };
}

pages! {
    getting_started "Getting started" runtimes "Runtimes" time "Time" queues "Queues"
    // rustdoc doesn't copy images, so it gets this one as a data URL.
    #[doc = concat!("[plot]: ", include_str!("../docs/adaptive_limit.uri"))] limits "Limits"
    policies "Policies" failover "Failover" caches "Caches" shared_caches "Shared caches"
    streams "Streams" events "Events"
    monitoring "Monitoring" shutdown "Shutdown" supervision "Supervision" testing "Testing"
    distributed_testing "Distributed testing" libraries "Libraries" adapters "Adapters"
    porting "Porting"
    extending "Extending" from_python "From Python" settings "Settings" errors "Errors" metrics "Metrics"
    formats "Formats" features "Features" benchmarks "Benchmarks" compare "Compare"
    // The examples on these pages need actix or `wasm-bindgen`, so `.ci/first_hour` builds them.
    #[cfg(not(doctest))] local_executors "Local executors"
    #[cfg(not(doctest))] web "Browsers and Node"
    // The examples on these pages are run by the crates that they describe.
    #[cfg(not(doctest))] jobs "Jobs"
    #[cfg(not(doctest))] jobs_features "Job features"
    #[cfg(not(doctest))] jobs_schedules "Job schedules"
    #[cfg(not(doctest))] durable_steps "Durable steps"
    #[cfg(not(doctest))] jobs_admin "Job admin"
    #[cfg(not(doctest))] jobs_operations "Job operations"
    #[cfg(not(doctest))] postgres "PostgreSQL"
    #[cfg(not(doctest))] http "HTTP and gRPC"
    #[cfg(not(doctest))] networking "Networking"
    #[cfg(not(doctest))] shared_limits "Shared limits"
    #[cfg(not(doctest))] leases "Leases"
    #[cfg(not(doctest))] redis_streams "Redis Streams"
}

// Aliases for links from other crates.
#[doc(hidden)]
pub use self::{
    adapters as adapter, libraries as neutral_library, limits as limits_and_policies,
    shutdown as graceful_shutdown,
};
