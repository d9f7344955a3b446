use std::cell::Cell;

use futures::StreamExt;

use crate::support::{
    Caller, Fault, MINUTE, SECOND, Service, call, elapsed, printed, simulate, sleep,
};

example!("batch_stage");

const DATABASE: Service = Service("the database");
const BATCHES: [&str; 3] = ["3: /, /pricing, /docs", "3: /signup, /blog, /about", "1: /contact"];

thread_local!(static TIME_PER_VIEW: Cell<Duration> = const { Cell::new(Duration::ZERO) });

fn access_log() -> impl Stream<Item = PageView> {
    _access_log().then(async |view| {
        sleep(TIME_PER_VIEW.get()).await;
        view
    })
}

async fn insert(views: Vec<PageView>) -> anyhow::Result<()> {
    call(DATABASE, elapsed().as_secs()).await?;
    _insert(views).await
}

async fn inserts_each_view_once(rt: impl Runtime, fault: Fault) {
    DATABASE.inject(fault, 1..=1);
    DATABASE.inject(fault, 4..=5);
    run(rt).await.unwrap();
    assert_eq!(printed("inserting a batch of "), BATCHES);
    assert_eq!(printed("read "), ["8 page views, inserted 7, skipped 1 from a bot"]);
}

#[test]
fn passing_errors_lose_no_views() {
    simulate(|rt| inserts_each_view_once(rt, Fault::Fail));
}

#[test]
fn inserts_that_hang_lose_no_views() {
    simulate(|rt| inserts_each_view_once(rt, Fault::Hang));
}

#[test]
fn a_slow_database_loses_no_views() {
    simulate(|rt| inserts_each_view_once(rt, Fault::Delay(20 * SECOND)));
}

#[test]
fn an_outage_of_fifteen_minutes_loses_no_views() {
    simulate(async |rt| {
        DATABASE.start_incident(Fault::Fail);
        let outage = async {
            sleep(15 * MINUTE).await;
            DATABASE.recover();
        };
        futures::future::join(run(rt), outage).await.0.unwrap();
        assert_eq!(printed("inserting a batch of "), BATCHES);
    });
}

#[test]
fn a_lasting_failure_ends_the_import_with_its_error_and_a_rerun_succeeds() {
    simulate(async |rt| {
        for (fault, expected) in [(Fault::Fail, "is down"), (Fault::Reject, "rejects")] {
            let start = elapsed();
            DATABASE.start_incident(fault);
            let error = format!("{:#}", run(rt.clone()).await.unwrap_err());
            assert!(error.contains(expected), "{error}");
            let was_retried = elapsed() > start;
            assert_eq!(was_retried, matches!(fault, Fault::Fail));

            DATABASE.recover();
            run(rt.clone()).await.unwrap();
        }
        assert_eq!(printed("inserting a batch of "), BATCHES.repeat(2));
    });
}

#[test]
fn the_views_of_a_quiet_log_are_inserted_within_a_minute() {
    simulate(async |rt| {
        TIME_PER_VIEW.set(10 * MINUTE);
        run(rt).await.unwrap();
        // The third view is a bot's, and the last one is flushed when the log ends.
        assert_eq!(DATABASE.succeeded(), [11, 21, 41, 51, 61, 71, 80].map(|minute| minute * 60));
    });
}

#[test]
fn an_import_whose_caller_leaves_stops_and_a_rerun_inserts_every_view() {
    simulate(async |rt| {
        DATABASE.start_incident(Fault::Delay(3 * SECOND));
        for caller in Caller::IMPATIENT {
            assert!(!caller.is_served(run(rt.clone())).await);
            sleep(MINUTE).await;
        }

        run(rt).await.unwrap();
        assert_eq!(printed("inserting a batch of "), BATCHES);
    });
}
