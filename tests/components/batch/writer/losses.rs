//! What the defaults lose if items are invalid, if the sink is down, and if it only seems so.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::batch::{BatchWriter, BatchWriterStats};
use mtaio::error::find_cause;
use mtaio::{GiveUp, RetryAfter, Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms, on_every_real_runtime};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

#[derive(Debug, thiserror::Error)]
#[error("400 Bad Request")]
struct BadRequest;

#[derive(Clone, Copy, Debug)]
enum Producer {
    /// Calls `try_put` this many times each second.
    Service(u32),
    /// Awaits `put` as fast as it can.
    Import,
}

/// Returns the result of a call that ends at this time.
type Api = fn(Duration, &[u32]) -> anyhow::Result<()>;

#[derive(Debug)]
struct Outcome {
    stored: Vec<u32>,
    stats: BatchWriterStats,
    took: Duration,
}

impl Outcome {
    /// Returns how many of the `valid` items aren't stored.
    fn lost(&self, valid: usize) -> usize {
        valid - self.stored.len()
    }
}

/// Offers the numbers below `items` to a writer with the defaults, whose calls take 20 ms.
async fn run(rt: &impl Runtime, producer: Producer, items: u32, api: Api) -> Outcome {
    let began = rt.now();
    let stored = Arc::new(Mutex::new(Vec::new()));
    let clock = rt.clone();
    let table = Arc::clone(&stored);
    let insert = async move |batch: Vec<u32>| {
        clock.sleep(ms(20)).await;
        api(clock.now() - began, &batch)?;
        table.lock().unwrap().extend(batch);
        anyhow::Ok(())
    };
    let is_invalid = |error: &anyhow::Error| find_cause::<BadRequest>(error.as_ref()).is_some();
    let writer = BatchWriter::builder(rt, 100).build(insert, is_invalid).unwrap();

    for item in 0..items {
        match producer {
            Producer::Import => writer.put(item).await.unwrap(),
            Producer::Service(rate) => {
                let _ = writer.try_put(item);
                if (item + 1) % rate == 0 {
                    rt.sleep(SECOND).await;
                }
            }
        }
    }
    let _ = writer.shutdown(HOUR).await;

    let stored = stored.lock().unwrap().clone();
    assert!(stored.is_sorted_by(|a, b| a < b), "items should be stored once, in order");
    Outcome { stored, stats: writer.stats(), took: rt.now() - began }
}

fn refuse_if(is_refused: bool) -> anyhow::Result<()> {
    if is_refused { Err(BadRequest.into()) } else { Ok(()) }
}

fn fail_if(is_down: bool) -> anyhow::Result<()> {
    anyhow::ensure!(!is_down, "503 Service Unavailable");
    Ok(())
}

/// Returns whether `time` is in an incident of this many seconds, which begins after one.
fn during(time: Duration, seconds: u32) -> bool {
    (SECOND..(1 + seconds) * SECOND).contains(&time)
}

async fn invalid_items_cost_no_valid_item<R: Runtime>(rt: R) {
    let rare: Api = |_, batch| refuse_if(batch.iter().any(|item| item % 1_000 == 7));
    assert_eq!(run(&rt, Producer::Service(50), 30_000, rare).await.lost(29_970), 0);

    let common: Api = |_, batch| refuse_if(batch.iter().any(|item| item % 10 == 7));
    let outcome = run(&rt, Producer::Service(50), 3_000, common).await;
    assert_eq!(outcome.lost(2_700), 0);
    assert!(outcome.stats.calls <= 3_000, "{:?}", outcome.stats);
}

async fn a_limit_on_the_size_of_a_batch_costs_nothing<R: Runtime>(rt: R) {
    let proxy: Api = |_, batch| refuse_if(batch.len() > 20);
    assert_eq!(run(&rt, Producer::Service(50), 10_000, proxy).await.lost(10_000), 0);
}

async fn a_sink_that_refuses_everything_for_a_while_costs_few_items<R: Runtime>(rt: R) {
    let cases: [(Producer, Api, usize); 4] = [
        (Producer::Service(50), |time, _| refuse_if(during(time, 60)), 20),
        (Producer::Service(50), |time, _| refuse_if(during(time, 300)), 11_000),
        (Producer::Import, |time, _| refuse_if(during(time, 3)), 12),
        (Producer::Import, |time, _| refuse_if(during(time, 60)), 1_600),
    ];
    for (producer, api, max_lost) in cases {
        let lost = run(&rt, producer, 30_000, api).await.lost(30_000);
        assert!((1..=max_lost).contains(&lost), "{producer:?} lost {lost}, above {max_lost}");
    }
}

async fn a_refusal_with_a_retry_after_costs_nothing<R: Runtime>(rt: R) {
    let api: Api = |time, _| match during(time, 60) {
        true => Err(RetryAfter::new(5 * SECOND, BadRequest).into()),
        false => Ok(()),
    };
    assert_eq!(run(&rt, Producer::Service(50), 5_000, api).await.lost(5_000), 0);
}

async fn a_long_run_of_invalid_items_delays_an_import_and_barely_harms_a_service<R: Runtime>(
    rt: R,
) {
    let api: Api = |_, batch| refuse_if(batch.iter().any(|item| (1_000..13_000).contains(item)));
    let import = run(&rt, Producer::Import, 30_000, api).await;
    assert_eq!(import.lost(18_000), 0);
    assert!(import.took <= 11 * MINUTE, "{:?}", import.took);

    let service = run(&rt, Producer::Service(500), 30_000, api).await;
    assert!(service.lost(18_000) <= 100, "{:?}", service.stats);
}

async fn an_outage_of_two_hours_costs_nothing<R: Runtime>(rt: R) {
    let api: Api = |time, _| fail_if(time < 2 * HOUR);
    assert_eq!(run(&rt, Producer::Service(1), 7_200, api).await.lost(7_200), 0);
}

async fn a_give_up_of_a_dependency_costs_nothing<R: Runtime>(rt: R) {
    let api: Api = |time, _| match time < 5 * SECOND {
        true => Err(GiveUp::new("401 Unauthorized").into()),
        false => Ok(()),
    };
    assert_eq!(run(&rt, Producer::Service(200), 1_000, api).await.lost(1_000), 0);
}

async fn an_import_loses_nothing_in_an_outage_that_fills_the_writer<R: Runtime>(rt: R) {
    let api: Api = |time, _| fail_if(time < 2 * HOUR);
    assert_eq!(run(&rt, Producer::Import, 20_000, api).await.lost(20_000), 0);
}

async fn an_item_that_blocks_a_full_writer_is_found_after_ten_minutes<R: Runtime>(rt: R) {
    let api: Api = |_, batch| fail_if(batch.contains(&42));
    let Outcome { stored, stats, .. } = run(&rt, Producer::Service(20), 24_000, api).await;
    assert_eq!((stats.discarded, stored.last()), (1, Some(&23_999)), "{stats:?}");
    assert!(stored[..9_999].iter().copied().eq((0..10_000).filter(|item| *item != 42)));
}

async fn a_real_outage_costs_a_full_writer_less_than_one_item_per_backoff<R: Runtime>(rt: R) {
    let api: Api = |time, _| fail_if(time < 30 * MINUTE);
    let Outcome { stored, stats, .. } = run(&rt, Producer::Service(20), 40_000, api).await;
    assert!((1..=stats.failed / 8).contains(&stats.discarded), "{stats:?}");
    assert_eq!(stored.last(), Some(&39_999));
}

async fn a_shutdown_replaces_a_call_whose_hang_has_ended<R: Runtime>(rt: R) {
    for minutes in 5..12 {
        let recovers = rt.now() + minutes * MINUTE;
        let clock = rt.clone();
        let insert = async move |batch: Vec<u32>| {
            if batch != [0] && clock.now() < recovers {
                pending::<()>().await;
            }
            anyhow::Ok(())
        };
        let writer = BatchWriter::builder(&rt, 100).build(insert, |_| false).unwrap();
        writer.try_put(0).unwrap();
        writer.flush(SECOND).await.unwrap();

        (1..1_000).for_each(|item| writer.try_put(item).unwrap());
        rt.sleep_until(recovers + 3 * MINUTE).await;
        writer.shutdown(5 * SECOND).await.unwrap();
    }
}

async fn large_items_fill_a_writer_at_a_weight_of_64_million<R: Runtime>(rt: R) {
    for (max_weight, max_pending, expected) in
        [(1_000_000, None, 128), (20_000_000, None, 160), (1_000_000, Some(1_000), 1_000)]
    {
        let mut builder = BatchWriter::builder(&rt, 100).max_weight(max_weight, |_| 500_000);
        if let Some(items) = max_pending {
            builder = builder.max_pending(items);
        }
        let writer = builder.build(async |_: Vec<()>| fail_if(true), |_| false).unwrap();
        assert_eq!((0..).take_while(|_| writer.try_put(()).is_ok()).count(), expected);
        writer.shutdown(SECOND).await.unwrap_err();
    }
}

/// Short forms of the cases above. Their results don't depend on how long a call takes.
async fn a_short_import_loses_no_valid_item<R: Runtime>(rt: R) {
    let cases: [(Api, usize); 3] = [
        (|_, batch| refuse_if(batch.iter().any(|item| item % 100 == 7)), 198),
        (|_, batch| refuse_if(batch.len() > 20), 200),
        (|time, _| if time < ms(100) { Err(GiveUp::new("401").into()) } else { Ok(()) }, 200),
    ];
    for (api, valid) in cases {
        let Outcome { stored, stats, .. } = run(&rt, Producer::Import, 200, api).await;
        assert_eq!(stored.len(), valid, "{stats:?}");
    }
}

on_every_real_runtime!(a_short_import_loses_no_valid_item);

in_virtual_time!(
    seeds = 5;
    invalid_items_cost_no_valid_item,
    a_limit_on_the_size_of_a_batch_costs_nothing,
    a_sink_that_refuses_everything_for_a_while_costs_few_items,
    a_refusal_with_a_retry_after_costs_nothing,
    #[ignore = "slow"]
    a_long_run_of_invalid_items_delays_an_import_and_barely_harms_a_service,
    an_outage_of_two_hours_costs_nothing,
    a_give_up_of_a_dependency_costs_nothing,
    an_import_loses_nothing_in_an_outage_that_fills_the_writer,
    an_item_that_blocks_a_full_writer_is_found_after_ten_minutes,
    a_real_outage_costs_a_full_writer_less_than_one_item_per_backoff,
    a_shutdown_replaces_a_call_whose_hang_has_ended,
    large_items_fill_a_writer_at_a_weight_of_64_million,
);
