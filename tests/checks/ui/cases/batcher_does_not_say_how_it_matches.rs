//! A batcher's constructor says whether results are matched by position or by key.

use mtaio::batch::Batcher;
use mtaio::Runtime;

fn build<R: Runtime>(rt: &R) {
    let load = async |ids: Vec<u32>| Vec::from_iter(ids.into_iter().map(Ok::<_, String>));
    let _ = Batcher::builder(rt, load);
}

fn main() {}
