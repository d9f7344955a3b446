//! `max_silence`: a hang that outlasts its callers.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

mod hangs;
mod healthy;
mod rules;

use std::io;
use std::time::Duration;

use mtaio::Runtime;
use mtaio::policy::{Always, CircuitBreaker, Endpoints, HedgeSettings, Policy, PolicySettings};
use mtaio_test::callers::Dependency;

const LIMIT: Duration = secs(10);

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

type Calls = Policy<io::Error>;

fn standard(rt: &impl Runtime) -> Calls {
    Policy::standard(rt, Always)
}

fn hedging(after: Duration) -> PolicySettings {
    PolicySettings { hedge: Some(HedgeSettings { after, at_most: 3 }), ..PolicySettings::default() }
}

/// A dependency that never hangs.
fn responding(rt: &impl Runtime, latency: Duration) -> Dependency {
    Dependency::new(rt, latency, Duration::ZERO..Duration::ZERO)
}

/// A component that has the setting.
#[derive(Debug)]
enum Guard {
    Breaker(CircuitBreaker),
    Policy(Calls),
    /// The first endpoint is the dependency, and the second always succeeds.
    Endpoints(Endpoints<usize>, Calls),
}

impl Guard {
    fn all(rt: &impl Runtime) -> [Self; 3] {
        let hosts = Endpoints::in_order(0..2).build(rt).unwrap();
        [
            Self::Breaker(CircuitBreaker::builder(rt).max_silence(LIMIT).build().unwrap()),
            Self::Policy(standard(rt).max_silence(LIMIT).unwrap()),
            Self::Endpoints(hosts, standard(rt)),
        ]
    }

    async fn call(&self, dependency: &Dependency) -> Result<(), ()> {
        match self {
            Self::Breaker(breaker) => breaker.run(dependency.call()).await.map_err(drop),
            Self::Policy(policy) => policy.run(|_| dependency.call()).await.map_err(drop),
            Self::Endpoints(hosts, policy) => {
                let call = hosts.run(policy, async |host, _| match *host {
                    0 => dependency.call().await,
                    _ => Ok(()),
                });
                call.await.map_err(drop)
            }
        }
    }

    fn opened(&self) -> u64 {
        match self {
            Self::Breaker(breaker) => breaker.stats().opened,
            Self::Policy(policy) => policy.breaker_stats().unwrap().opened,
            Self::Endpoints(hosts, _) => hosts.stats().endpoints[0].ejections,
        }
    }
}
