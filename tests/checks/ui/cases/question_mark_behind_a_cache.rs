//! A plain `?` couldn't keep an `anyhow::Error` as the source.

use mtaio::TtlCache;

async fn price(cache: &TtlCache<u32, u32>) -> anyhow::Result<u32> {
    Ok(cache.get_or_load(&7, async || anyhow::Ok(4)).await?)
}

fn main() {}
