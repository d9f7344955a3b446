//! The block owns the set, so it would change a clone of it.

use std::collections::HashSet;

use mtaio::pipeline::pipeline;

fn main() {
    let mut seen = HashSet::new();
    let is_new = move |id: u32| async move { Ok::<_, String>(seen.insert(id)) };
    let _ = pipeline::<String>().then(is_new);
}
