//! `retry_stream` has to look for a `GiveUp` in each error.

use std::time::Duration;

use mtaio::Runtime;
use mtaio::stream::retry_stream;
use mtaio::time::Backoff;

struct Disconnected;

fn follow<R: Runtime>(rt: &R) {
    let connect = |_| futures_util::stream::iter([Err::<u32, _>(Disconnected)]);
    let _ = retry_stream(rt, Backoff::constant(Duration::from_secs(1)), connect);
}

fn main() {}
