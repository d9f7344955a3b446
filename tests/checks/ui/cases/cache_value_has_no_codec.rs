//! A shared cache needs a codec for a serde type.

use mtaio::DynRuntime;
use mtaio::cache::DistributedCache;

#[derive(serde::Serialize, serde::Deserialize)]
struct User;

fn build(rt: &DynRuntime) {
    DistributedCache::<u32, User>::builder().build(rt).unwrap();
}

fn main() {}
