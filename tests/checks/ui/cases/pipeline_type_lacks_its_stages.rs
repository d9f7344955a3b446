//! A field names a pipeline's type without its stages.

use mtaio::pipeline::Opened;

struct State {
    checkout: Opened<u32, u32, anyhow::Error>,
}

fn main() {}
