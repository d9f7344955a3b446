// A handler that runs each event through a pipeline, and emits the result.

use mtaio::EventEmitter;
use mtaio::error::FlattenErr;
use mtaio::pipeline::pipeline;
use mtaio_tokio::Tokio;

async fn validate(amount: i64) -> anyhow::Result<i64> {
    anyhow::ensure!(amount > 0, "nothing to pay");
    Ok(amount)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let orders = pipeline::<anyhow::Error>().then(validate).map(|cents| cents as f64 / 100.0);
    let orders = orders.open(&rt).await?;

    // The hook also sees failures of the inner emit, whose report is dropped.
    let emitter = EventEmitter::builder()
        .on_error(|event, failure| {
            eprintln!("{} {}", event.name(), mtaio::with_causes(&failure.error));
        })
        .build();
    // A handler that captured its own emitter would create a reference cycle.
    let results = emitter.downgrade();
    let pipeline = orders.clone();
    emitter.named::<i64>("order").on(async move |cents: &i64| {
        let amount = pipeline.process(*cents).await.flatten_err()?;
        results.emit_named("order.paid", amount).await;
        anyhow::Ok(())
    });
    emitter.named::<f64>("order.paid").on(async |amount: &f64| println!("{amount} EUR"));

    assert!(emitter.emit_named("order", 1250_i64).await.is_ok());
    let report = emitter.emit_named("order", 0_i64).await;
    let error = mtaio::with_causes(&report.failures[0].error);
    assert_eq!(error, "failed: nothing to pay");
    orders.shutdown().await.flatten_err()
}
