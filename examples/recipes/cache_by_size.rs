// Limits a cache by the bytes of its entries, instead of by their number. The capacity is divided
// evenly among the shards.

use mtaio::TtlCache;
use mtaio_tokio::Tokio;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let pages = TtlCache::<u32, String>::builder(64 << 20) // Bytes.
        // Add each entry's overhead, or small pages take far more memory than the capacity.
        .weigher(|_, page| u32::try_from(page.len() + 100).unwrap_or(u32::MAX))
        // An entry that doesn't fit into one shard isn't cached, so use fewer shards for large
        // entries.
        .shards(64) // 1 MiB each.
        .build(&Tokio::current()?)?;

    pages.insert(1, "x".repeat(1_000));
    pages.insert(2, "x".repeat(2 << 20)); // Too heavy for a shard.
    assert!(pages.get(&1).is_some() && pages.get(&2).is_none());
    Ok(())
}
