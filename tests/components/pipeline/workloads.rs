//! Realistic loads on concurrent batches and on ordered calls, in virtual time.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use mtaio::keyed::PerKey;
use mtaio::pipeline::{Batch, Parallel, pipeline};
use mtaio::policy::{CircuitBreaker, Retry};
use mtaio::time::timeout;
use mtaio::{Instant, Runtime, RuntimeExt, StreamExt as _};
use mtaio_sim::Sim;
use mtaio_test::{Census, ms};

const SECOND: Duration = ms(1_000);

/// The batches of the guide's shipper.
const BATCH: Batch = Batch::size(500).within(SECOND).concurrency(8);

#[derive(Clone)]
struct Line {
    tenant: u64,
    arrival: Instant,
}

/// Lines that arrive at a steady rate, whether or not the pipeline takes them.
fn lines(
    rt: &Sim,
    per_second: u64,
    seconds: u64,
    tenant_of: fn(u64) -> u64,
) -> impl Stream<Item = Line> + Send + use<> {
    let (rt, begun) = (rt.clone(), rt.now());
    stream::iter(0..per_second * seconds).then(move |n| {
        let (rt, arrival) = (rt.clone(), begun + ms(n * 1_000 / per_second));
        async move {
            rt.sleep_until(arrival).await;
            Line { tenant: tenant_of(n), arrival }
        }
    })
}

/// Writes the lines, and returns the delay of each.
async fn write(rt: &Sim, lines: &[Line], latency: Duration) -> Vec<Result<Duration, String>> {
    rt.sleep(latency).await;
    lines.iter().map(|line| Ok(rt.now() - line.arrival)).collect()
}

fn p99(mut delays: Vec<Duration>) -> Duration {
    delays.sort_unstable();
    let p99 = delays[delays.len() * 99 / 100];
    println!("p99: {p99:?}");
    p99
}

/// Ships the lines with writes that take `latency`, and returns their delays.
async fn ship(
    rt: &Sim,
    latency: Duration,
    lines: impl Stream<Item = Line> + Send,
) -> Vec<Duration> {
    let clock = rt.clone();
    let shipper = pipeline::<String>()
        .batch_each(BATCH, async move |lines: Vec<Line>| write(&clock, &lines, latency).await)
        .by_key(100, |line| line.tenant);
    shipper.build().expect("valid settings").run(rt, lines).collect().await.0
}

#[test]
fn a_hundred_tenants_are_shipped_within_two_seconds() {
    Sim::run(0, |rt| async move {
        let delays = ship(&rt, ms(50), lines(&rt, 1_000, 20, |n| n % 100)).await;
        assert_eq!(delays.len(), 20_000);
        assert!(p99(delays) < 2 * SECOND);
    });
}

#[test]
fn a_shipper_keeps_up_with_one_large_tenant_among_small_ones() {
    Sim::run(0, |rt| async move {
        let tenant_of = |n| if n % 10 == 0 { 1 + n / 10 % 99 } else { 0 };
        let begun = rt.now();
        let delays = ship(&rt, ms(100), lines(&rt, 1_000, 30, tenant_of)).await;
        assert_eq!(delays.len(), 30_000);
        assert!(rt.now() - begun < 32 * SECOND, "{:?}", rt.now() - begun);
        assert!(p99(delays) < 2 * SECOND);
    });
}

/// Tenant 0's calls fail after 20 s, during the first minute.
async fn write_or_hang(rt: &Sim, lines: &[Line], begun: Instant) -> Result<Vec<Duration>, String> {
    if lines[0].tenant == 0 && rt.now() < begun + 60 * SECOND {
        rt.sleep(20 * SECOND).await;
        return Err("connection reset".to_owned());
    }
    write(rt, lines, ms(50)).await.into_iter().collect()
}

#[test]
fn a_stuck_tenant_does_not_delay_the_others() {
    Sim::run(0, |rt| async move {
        let (clock, begun) = (rt.clone(), rt.now());
        let write = async move |lines: Vec<Line>| write_or_hang(&clock, &lines, begun).await;
        let shipper = pipeline::<String>().batch(BATCH, write).by_key(100, |line| line.tenant);
        let shipper = shipper.skip(|_| true).build().unwrap();

        let (delays, report) = shipper.run(&rt, lines(&rt, 200, 40, |n| n % 10)).collect().await;
        assert_eq!((report.delivered, report.skipped), (7_200, 800));
        assert!(p99(delays.concat()) < 2 * SECOND);
    });
}

/// Without the breaker, the retries outlast the time that a batch takes to fill.
#[test]
fn a_breaker_per_tenant_isolates_a_stuck_tenant_until_it_recovers() {
    Sim::run(0, |rt| async move {
        let breakers: PerKey<u64, CircuitBreaker> = PerKey::builder(&rt)
            .build(|rt, _| CircuitBreaker::builder(rt).window(4).min_calls(2).build())
            .unwrap();
        let (clock, begun) = (rt.clone(), rt.now());
        let write = async move |lines: Vec<Line>| {
            let request = timeout(&clock, 5 * SECOND, write_or_hang(&clock, &lines, begun));
            let request = async { request.await.map_err(|late| late.to_string())? };
            let delays = breakers.get(&lines[0].tenant).unwrap().run(request).await;
            delays.map(|delays| (lines[0].tenant, delays)).map_err(|error| error.to_string())
        };
        let shipper = pipeline::<String>()
            .batch(BATCH, write)
            .by_key(100, |line| line.tenant)
            .retry(&rt, Retry::builder().max_attempts(6).any_error().build().unwrap())
            .skip(|_| true)
            .build()
            .unwrap();

        let (batches, report) = shipper.run(&rt, lines(&rt, 200, 120, |n| n % 10)).collect().await;
        let (stuck, others): (Vec<_>, Vec<_>) = batches.into_iter().partition(|it| it.0 == 0);
        let others: Vec<_> = others.into_iter().flat_map(|it| it.1).collect();
        assert_eq!(others.len(), 21_600);
        assert!(p99(others) < 2 * SECOND);
        assert!(report.skipped > 0 && !stuck.is_empty(), "the tenant should fail, then recover");
    });
}

#[test]
fn a_batch_stage_overlaps_with_its_neighbors() {
    Sim::run(0, |rt| async move {
        let clock = rt.clone();
        let call = async move |n: u64| {
            clock.sleep(ms(50)).await;
            Ok::<_, String>(n)
        };
        let clock = rt.clone();
        let bulk = async move |batch: Vec<u64>| {
            clock.sleep(ms(250)).await;
            batch.into_iter().map(Ok::<_, String>).collect::<Vec<_>>()
        };
        // Each stage has 10 s of work.
        let stages = pipeline::<String>()
            .map_async(Parallel::ordered(10), call.clone())
            .batch_each(Batch::size(50).concurrency(1), bulk)
            .map_async(Parallel::ordered(10), call)
            .build()
            .unwrap();

        let begun = rt.now();
        assert_eq!(stages.run(&rt, stream::iter(0..2_000)).await.delivered, 2_000);
        println!("took {:?}", rt.now() - begun);
        assert!(rt.now() - begun < 11 * SECOND);
    });
}

#[test]
fn a_lookahead_keeps_ordered_calls_busy_despite_a_long_tail() {
    Sim::run(0, |rt| async move {
        let clock = rt.clone();
        let call = async move |n: u64| {
            clock.sleep(if n.is_multiple_of(100) { SECOND } else { ms(10) }).await;
            Ok::<_, String>(n)
        };
        // The calls add up to 64 times 15.5 s, and the last slow one takes another second.
        let limit = ms(16_600);

        let begun = rt.now();
        let calls =
            pipeline::<String>().map_async(Parallel::ordered(64).lookahead(4096), call.clone());
        let (outputs, _) = calls.build().unwrap().run(&rt, stream::iter(0..50_000)).collect().await;
        println!("took {:?}", rt.now() - begun);
        assert!(outputs.into_iter().eq(0..50_000) && rt.now() - begun < limit);

        let begun = rt.now();
        let calls = stream::iter(0..50_000).map_async(64, call).unwrap().lookahead(4096).unwrap();
        let outputs: Vec<_> = calls.map(|output| output.unwrap().unwrap()).collect().await;
        println!("took {:?}", rt.now() - begun);
        assert!(outputs.into_iter().eq(0..50_000) && rt.now() - begun < limit);
    });
}

#[test]
fn a_lookahead_bounds_the_results_that_wait() {
    Sim::run(0, |rt| async move {
        let (clock, calls) = (rt.clone(), Census::default());
        let running = calls.clone();
        let call = async move |n: u64| {
            let _call = running.enter();
            clock.sleep(if n == 0 { 60 * SECOND } else { ms(1) }).await;
            Ok::<_, String>(n)
        };
        let ordered = pipeline::<String>().map_async(Parallel::ordered(4).lookahead(100), call);

        let report = ordered.build().unwrap().run(&rt, stream::iter(0..)).within(SECOND).await;
        assert_eq!((report.taken, report.delivered, calls.most()), (100, 100, 4));
    });
}
