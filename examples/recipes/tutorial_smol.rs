// A cache on smol. Only the start of `main` differs from a program on tokio. It needs `mtaio-smol`.

use mtaio::error::FlattenErr;

fn main() -> anyhow::Result<()> {
    mtaio_smol::block_on(async |rt| {
        let cache = mtaio::TtlCache::<String, u32>::new(&rt, 10_000)?;
        let price = cache.get_or_load("tea", fetch_price).await.flatten_err()?;
        println!("the price is {price}");
        Ok(())
    })?
}

async fn fetch_price() -> anyhow::Result<u32> {
    Ok(4)
}
