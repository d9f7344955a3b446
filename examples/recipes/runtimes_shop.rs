// One function on three runtimes. Each order event goes through a pipeline. The pipeline takes the
// item's price from a cache, and the cache calls a flaky supplier under a policy. It needs
// `mtaio-sim` and `mtaio-smol`.

use mtaio::error::FlattenErr;
use mtaio::pipeline::pipeline;
use mtaio::policy::{Attempt, Policy, UnlessPermanent};
use mtaio::{EventEmitter, Runtime, TtlCache};

async fn shop(rt: impl Runtime) -> anyhow::Result<()> {
    let supplier = Policy::standard(&rt, UnlessPermanent);
    let prices = TtlCache::<String, u32>::new(&rt, 10_000)?;

    let checkout = pipeline::<anyhow::Error>().then(async move |item: String| {
        let price = prices.get_or_load(&item, || supplier.run(fetch_price)).await.flatten_err()?;
        anyhow::Ok(format!("{item} costs {price} EUR"))
    });
    let checkout = checkout.open(&rt).await?;

    let (events, orders) = (EventEmitter::new(), checkout.clone());
    events.named("order").on(async move |item: &String| {
        println!("{}", orders.process(item.clone()).await.flatten_err()?);
        anyhow::Ok(())
    });
    events.emit_named("order", "tea".to_owned()).await; // Two attempts.
    events.emit_named("order", "tea".to_owned()).await; // A cache hit.

    checkout.shutdown().await.flatten_err() // Lets the stages flush.
}

async fn fetch_price(attempt: Attempt) -> anyhow::Result<u32> {
    println!("calling the supplier, attempt {}", attempt.number());
    anyhow::ensure!(attempt.number() > 1, "connection reset");
    Ok(4)
}

fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init(); // Logs handlers that fail.
    mtaio_tokio::block_on(shop)??; // Inside `#[tokio::main]`: `shop(Tokio::current()?).await`.
    mtaio_smol::block_on(shop)??; // Inside `smol::block_on`: `shop(Smol::global()).await`.
    mtaio_sim::Sim::run(42, shop) // Virtual time, with the schedule of seed 42.
}
