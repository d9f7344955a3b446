async fn ship(rt: &impl Runtime, lines: impl Stream<Item = Line> + Send) -> anyhow::Result<u64> {
    let policies: PerKey<u64, DynPolicy<anyhow::Error>> = PerKey::builder(rt).build(|rt, _| {
        let breaker = CircuitBreaker::builder(rt).window(3).failure_rate(1.0).open_for(Duration::from_secs(60)).probes(1);
        let policy = Policy::builder(rt).retry(Retry::constant(Duration::from_secs(2)).build()?).breaker(&breaker.build()?);
        Ok(policy.timeout(Duration::from_secs(5)).build()?.into_dyn())
    })?;
    let write = async move |lines: Vec<Line>| policies.get(&lines[0].tenant).run(|_| post(&lines)).await.flatten_err();

    let shipper = pipeline::<anyhow::Error>()
        .batch(Batch::size(500).within(Duration::from_millis(500)).concurrency(16), write)
        .by_key(100, |line| line.tenant)
        .skip() // Or keep the batch with `try_dead_letter`.
        .build()?;
    Ok(shipper.run(rt, lines).await.into_result().flatten_err()?.skipped) // The number of lost lines.
}
