//! An adaptive limiter runs a call whose output doesn't show whether it has failed.

use mtaio::limit::AdaptiveConcurrency;

fn status(limiter: &AdaptiveConcurrency) {
    let _call = limiter.run(async { 503_u16 });
}

fn main() {}
