//! An indexer that follows a source with a checkpoint. Every commit checks that it leaves no gap.

#![allow(dead_code, reason = "the test replaces the page's database")]

use std::cell::Cell;

use mtaio_test::{Rng, ms, scaled};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::support::{Capacity, Fault, MINUTE, Service, finish, tracing_subscriber};

recipe!(
    "examples/recipes/pipeline_checkpoint.rs",
    load_checkpoint,
    count_blocks,
    fetch,
    begin,
    store,
);

const CHECKPOINT: Service = Service("checkpoint");
const HEAD: Service = Service("head");
const NODE: Service = Service("node");
/// Its argument is the batch's first block.
const DATABASE: Service = Service("database");
const SERVICES: [Service; 4] = [CHECKPOINT, HEAD, NODE, DATABASE];

/// A commit that lands after its timeout.
const LATE: Fault = Fault::CommitAfter(Duration::from_secs(40));
const TRANSIENT: [Fault; 4] = [Fault::Fail, Fault::Hang, Fault::LoseResponse, LATE];

thread_local! {
    /// The length of the chain.
    static BLOCKS: Cell<u64> = const { Cell::new(0) };
    /// The checkpoint. All blocks below it are stored.
    static STORED: Cell<u64> = const { Cell::new(0) };
    /// Whether a commit has skipped or repeated a block. A panic would only fail that commit.
    static HAS_GAP: Cell<bool> = const { Cell::new(false) };
    /// A block that violates a constraint.
    static INVALID: Cell<Option<u64>> = const { Cell::new(None) };
}

mod mtaio_tokio {
    pub(super) use ::mtaio_tokio::Tokio;

    pub(super) fn shutdown_signal() -> std::io::Result<impl Future<Output = ()>> {
        Ok(super::sleep(15 * super::MINUTE))
    }
}

async fn load_checkpoint() -> anyhow::Result<u64> {
    let checkpoint = STORED.get(); // A late commit can outdate it before it arrives.
    CHECKPOINT.call(0).await.map(|()| checkpoint)
}

async fn count_blocks() -> anyhow::Result<u64> {
    HEAD.call(0).await.map(|()| BLOCKS.get())
}

async fn fetch(number: u64) -> anyhow::Result<(u64, String)> {
    anyhow::ensure!(number < BLOCKS.get(), GiveUp::new("there is no such block"));
    NODE.call(number).await?;
    _fetch(number).await
}

async fn begin() -> anyhow::Result<Transaction> {
    Ok(Transaction { checkpoint: STORED.get() })
}

async fn store(transaction: Transaction, blocks: Vec<(u64, String)>) -> anyhow::Result<()> {
    let numbers = Vec::from_iter(blocks.iter().map(|block| block.0));
    let first = numbers.first().copied().unwrap_or(transaction.checkpoint);
    HAS_GAP.set(HAS_GAP.get() || first != transaction.checkpoint);
    if let Some(number) = INVALID.get().filter(|number| numbers.contains(number)) {
        anyhow::bail!(GiveUp::new(format!("block {number} is invalid")));
    }

    DATABASE.write(first, move || apply(&numbers)).await
}

/// Skips what a late commit has stored since `begin`, which a real database's lock would prevent.
fn apply(numbers: &[u64]) {
    let checkpoint = STORED.get();
    for &number in numbers.iter().filter(|number| **number >= checkpoint) {
        HAS_GAP.set(HAS_GAP.get() || number != STORED.get());
        STORED.set(number + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn it_follows_the_head_and_stops_immediately_while_it_waits() {
    reset(0).await;
    let indexer = Indexer::start();
    for blocks in [3, 4, 30] {
        sleep(MINUTE).await;
        BLOCKS.set(blocks);
        sleep(5 * SECOND).await;
        assert_eq!(stored(), blocks);
    }
    assert_eq!(indexer.stop().await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn it_rides_out_two_outages_of_each_dependency() {
    for service in [HEAD, NODE, DATABASE] {
        for fault in TRANSIENT {
            reset(0).await;
            let indexer = Indexer::start();
            for blocks in [120, 240] {
                service.start_incident(fault);
                BLOCKS.set(blocks);
                sleep(2 * MINUTE).await;

                service.recover();
                sleep(MINUTE).await;
                assert_eq!(stored(), blocks, "after {fault:?} of the {}", service.0);
            }
            indexer.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn it_starts_in_an_outage_and_can_be_stopped_meanwhile() {
    for fault in [Fault::Fail, Fault::Hang] {
        reset(20).await;
        CHECKPOINT.start_incident(fault);
        let stopped = Indexer::start();
        let indexer = Indexer::start();
        sleep(MINUTE).await;
        assert_eq!(stopped.stop().await, Duration::ZERO);

        CHECKPOINT.recover();
        sleep(MINUTE).await;
        assert_eq!(stored(), 20, "after {fault:?}");
        indexer.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_ten_minutes_ends_the_process_with_its_cause() {
    for (service, expected) in [
        (CHECKPOINT, "can't load the checkpoint: checkpoint is down"),
        (HEAD, "can't count the blocks: head is down"),
        (NODE, "can't fetch block 0: node is down"),
        (DATABASE, "can't commit: database is down"),
    ] {
        reset(1).await;
        service.start_incident(Fault::Fail);
        let start = Instant::now();
        let error = finish(main()).await.unwrap_err();

        assert_eq!(format!("{error:#}"), expected);
        assert!(start.elapsed() > 9 * MINUTE, "it gave up after {:?}", start.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_that_cannot_be_fetched_ends_each_run_with_the_earlier_ones_stored() {
    for fault in [Fault::Reject, Fault::Fail, Fault::Hang] {
        reset(250).await;
        NODE.poison(fault, [123]);
        for _run in 0..2 {
            let error = finish(main()).await.unwrap_err();
            assert_eq!(error.to_string(), "can't fetch block 123");
            assert_eq!(stored(), 123, "with {fault:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_that_cannot_be_stored_ends_the_run_before_any_later_batch() {
    reset(500).await;
    INVALID.set(Some(123));
    let error = finish(main()).await.unwrap_err();
    assert_eq!(format!("{error:#}"), "can't commit: block 123 is invalid");
    assert!((24..=123).contains(&stored()), "expected the earlier batches, got {}", stored());

    INVALID.set(None);
    finish(main()).await.unwrap();
    assert_eq!(stored(), 500);
}

#[tokio::test(start_paused = true)]
async fn a_failover_that_loses_ten_blocks_ends_the_run_and_the_next_run_stores_them() {
    reset(100).await;
    let failover = async {
        sleep(MINUTE).await;
        assert_eq!(stored(), 100);
        STORED.set(90);
        BLOCKS.set(200);
    };
    let (exit, ()) = futures::join!(finish(main()), failover);
    assert_eq!(stored(), 90);
    assert_eq!(format!("{:#}", exit.unwrap_err()), "can't commit: the database has lost blocks");

    finish(main()).await.unwrap();
    assert_eq!(stored(), 200);
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_a_retry_after_of_90_s_from_each_dependency() {
    for service in SERVICES {
        reset(1).await;
        service.inject(Fault::Throttle(90 * SECOND), 1..=1);
        let indexer = Indexer::start();
        sleep(89 * SECOND).await;
        assert!(!indexer.task.is_finished(), "it should wait for the {}", service.0);
        assert_eq!(service.called().len(), 1);

        sleep(MINUTE).await;
        assert_eq!(stored(), 1);
        indexer.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn it_rides_out_a_brief_throttle_of_all_calls_and_exits_if_one_lasts() {
    reset(200).await;
    let indexer = Indexer::start();
    sleep(5 * SECOND).await;
    SERVICES.iter().for_each(|service| service.start_incident(Fault::Throttle(5 * SECOND)));
    sleep(5 * SECOND).await;
    SERVICES.into_iter().for_each(Service::recover);
    sleep(MINUTE).await;
    assert_eq!(stored(), 200);

    NODE.start_incident(Fault::Throttle(90 * SECOND));
    BLOCKS.set(201);
    sleep(11 * MINUTE).await;
    let error = finish(indexer.task).await.unwrap().unwrap_err();
    assert_eq!((error.to_string(), stored()), ("can't fetch block 200".to_owned(), 200));
}

#[tokio::test(start_paused = true)]
async fn a_healthy_stop_stores_every_fetched_block() {
    reset(1_000).await;
    let indexer = Indexer::start();
    sleep(ms(10_500)).await;
    indexer.stop().await;
    assert!(stored() > 0 && stored() == NODE.called().len() as u64, "it stored {}", stored());
}

#[tokio::test(start_paused = true)]
async fn a_stop_or_a_crash_at_any_time_leaves_no_gap() {
    for seed in 0..scaled(50) {
        let mut rng = Rng::new(seed);
        reset(600).await;
        for (service, calls) in [(CHECKPOINT, 10), (HEAD, 10), (NODE, 800), (DATABASE, 30)] {
            for _ in 0..4 {
                let call = 1 + rng.index(calls);
                let during_a_later_run = Fault::CommitAfter(ms(rng.below(20_000)));
                let fault = rng.pick(&[Fault::Fail, Fault::Hang, LATE, during_a_later_run]);
                service.inject(fault, call..=call);
            }
        }

        for _run in 0..10 {
            let indexer = Indexer::start();
            sleep(ms(rng.below(10_000))).await;
            if rng.pick(&[true, false]) {
                assert!(indexer.stop().await <= 8 * SECOND, "seed {seed}");
            } else {
                indexer.task.abort();
            }
        }

        finish(main()).await.unwrap();
        assert_eq!((STORED.get(), HAS_GAP.get()), (600, false), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_lookahead_covers_a_hang_at_65_blocks_a_second() {
    for service in [NODE, DATABASE] {
        reset(2_500).await;
        NODE.set_capacity(Capacity { concurrency: 10, latency: ms(154) });
        DATABASE.set_capacity(Capacity { concurrency: 1, latency: ms(10) });
        service.hang_once();
        let indexer = Indexer::start();
        sleep(31 * SECOND).await;

        // Nine fetches at a time make 1,750 in 30 s.
        let fetched = NODE.succeeded().len();
        assert!(stored() == 0 && fetched > 1_700, "{fetched} while the {} hangs", service.0);
        indexer.task.abort();
    }
}

/// The length of the chain in a test of throughput.
const BACKLOG: u64 = 3_000;

/// The time that ten concurrent fetches need for the backlog. A healthy database is faster.
const FETCHING: Duration = Duration::from_secs(BACKLOG / 10);

#[tokio::test(start_paused = true)]
async fn it_keeps_up_when_a_commit_takes_ten_times_within() {
    assert_throughput(|rng| {
        let latency = ms(10_000 + rng.below(100));
        DATABASE.set_capacity(Capacity { concurrency: 1, latency });
        latency * (BACKLOG / 100) as u32
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn it_keeps_up_when_a_fifth_of_the_commits_fail() {
    assert_throughput(|rng| {
        for call in (1..1_000).filter(|_| rng.below(5) == 0) {
            DATABASE.inject(Fault::Fail, call..=call);
        }
        FETCHING
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn it_keeps_up_when_commits_hang_or_land_late() {
    for fault in [Fault::Hang, Fault::LoseResponse, LATE] {
        assert_throughput(|rng| {
            for call in [1, 41, 81].map(|first| first + rng.index(40)) {
                DATABASE.inject(fault, call..=call);
            }
            FETCHING
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn it_keeps_up_with_a_long_tailed_source() {
    assert_throughput(|rng| {
        let mut total = Duration::ZERO;
        for number in 0..BACKLOG {
            let latency = ms(match rng.below(100) {
                0 => 10_000 + rng.below(15_000),
                1..10 => 3_000,
                _ => 600,
            });
            NODE.poison(Fault::Delay(latency), [number]);
            total += latency;
        }
        total / 10
    })
    .await;
}

/// Asserts that the median run stores the backlog at 90% of the ideal rate or better.
///
/// `prepare` injects the faults, and returns the ideal time: what the slower dependency needs when
/// it is never idle. That includes no time for failures, timeouts or backoffs.
async fn assert_throughput(prepare: impl Fn(&mut Rng) -> Duration) {
    let mut shares = Vec::new();
    for seed in 0..scaled(15) {
        reset(BACKLOG).await;
        let ideal = prepare(&mut Rng::new(seed));

        let start = Instant::now();
        let indexer = Indexer::start();
        while stored() < BACKLOG {
            assert!(start.elapsed() < 10 * ideal, "seed {seed} has stored only {}", stored());
            sleep(SECOND).await;
        }
        shares.push(ideal.div_duration_f64(start.elapsed()));
        indexer.stop().await;
    }

    shares.sort_by(f64::total_cmp);
    eprintln!("shares of the ideal throughput: {shares:.3?}");
    assert!(shares[shares.len() / 2] >= 0.9, "the median should be at least 90%");
}

/// One process.
struct Indexer {
    task: JoinHandle<anyhow::Result<()>>,
    stop: CancellationToken,
}

impl Indexer {
    fn start() -> Self {
        let stop = CancellationToken::new();
        let token = stop.clone();
        let task = tokio::spawn(async move { follow(&Tokio::current()?, &token).await });
        Self { task, stop }
    }

    /// Returns how long the shutdown took.
    async fn stop(self) -> Duration {
        let start = Instant::now();
        self.stop.cancel();
        finish(self.task).await.unwrap().unwrap();
        start.elapsed()
    }
}

/// Starts over with an empty table. A fetch takes a second, and a commit half of one.
async fn reset(blocks: u64) {
    sleep(MINUTE).await; // Late commits land.
    assert!(!HAS_GAP.get(), "no commit should leave a gap");

    SERVICES.into_iter().for_each(Service::reset);
    NODE.set_capacity(Capacity { concurrency: 10, latency: SECOND });
    DATABASE.set_capacity(Capacity { concurrency: 1, latency: SECOND / 2 });
    BLOCKS.set(blocks);
    STORED.set(0);
}

#[track_caller]
fn stored() -> u64 {
    assert!(!HAS_GAP.get(), "no commit should leave a gap");
    STORED.get()
}
