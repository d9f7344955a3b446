//! The fallback around a policy returns another type than the call.

use mtaio::Runtime;
use mtaio::policy::{Attempt, Fallback, Policy};

async fn look_up<R: Runtime>(rt: R) {
    let policy = Policy::builder(&rt).build().unwrap();
    let fallback = Fallback::value("nobody");
    let _ = fallback.run(policy.run(async |_: Attempt| Ok::<u32, String>(1815))).await;
}

fn main() {}
