//! Simulated tests on real components, each with one ordinary mistake and a corrected twin.
//!
//! They check what a user sees when a test fails. The planted bugs of `tests/sweeps/planted` can't, since
//! they are small, and use neither jitter nor ids. `runtime-sim/docs/corpus.md` lists the checks.

/// Defines a test for each mistaken scenario, from its diagnosis, the user's panic if there is one,
/// and the tasks that the report must name.
macro_rules! mistakes {
    ($($name:ident: $diagnosis:ident $(after $panic:literal)? $(in $($task:literal),+)?;)*) => {
        mod reports {
            $(#[test]
            #[ignore = "slow: `.ci/run planted-bugs` runs it"]
            fn $name() {
                let mistake = crate::mistaken_tests::check::Mistake {
                    scenario: |world| Box::pin(super::$name(world)),
                    diagnosis: mtaio_sim::Diagnosis::$diagnosis,
                    panic: None$(.or(Some($panic)))?,
                    tasks: &[$($($task),+)?],
                };
                mistake.check();
            })*
        }
    };
}

mod caches;
mod check;
mod hosts;
mod jobs;
mod leases;
mod logging;
mod names;
mod pipelines;
mod policies;
mod supervisors;
mod world;
