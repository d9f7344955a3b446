//! Two instances that share keys over cache nodes, some of which have one or two outages.

mod cluster;
mod layered;
mod memory;
mod redis;
mod sessions;

use crate::world::{Error, World};

pub(crate) async fn in_memory(w: World) -> Result<(), Error> {
    layered::run(&w, memory::cluster(&w)?).await
}

pub(crate) async fn on_redis(w: World) -> Result<(), Error> {
    layered::run(&w, redis::cluster(&w)?).await
}

pub(crate) async fn sessions(w: World) -> Result<(), Error> {
    let cluster = if w.flag("redis") { redis::cluster(&w)? } else { memory::cluster(&w)? };
    sessions::run(&w, cluster).await
}
