//! A plain `Policy` has no stages, so it isn't the type of a policy that has some.

use std::time::Duration;

use mtaio::DynRuntime;
use mtaio::policy::Policy;

fn policy(rt: &DynRuntime) -> Policy {
    Policy::builder(rt).timeout(Duration::from_secs(1)).build().unwrap()
}

fn main() {}
