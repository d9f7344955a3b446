//! Shared limits on a full server.

use std::assert_matches;

use mtaio::Retryable;
use mtaio::cache::NodeError;
use mtaio::limit::{AcquireError, Metered};
use mtaio_jobs::Job;

use super::{Deployment, HOUR, Node, push_backlog};

pub(crate) async fn jobs_that_use_shared_limits_drain_a_full_server(it: Deployment<'_, impl Node>) {
    let queue = it.queue("mails");
    let jobs = push_backlog(&queue).await;
    it.fill();
    queue.push(&String::new()).await.expect_err("the server should be full");

    let tokens = it.rate_limiter("provider", 1_000);
    let permits = it.concurrency_limiter("provider", 2);
    let run = queue.run(4, async |_: Job<String>| {
        tokens.acquire().await?;
        permits.acquire().await.map(drop)
    });
    let report = run.until_idle().await.into_result().expect("the run should succeed");

    assert_eq!((report.succeeded, report.failed), (jobs, 0), "{report:?}");
    queue.push(&String::new()).await.expect("the server should have room again");
}

pub(crate) async fn limits_are_enforced_on_a_full_server(it: Deployment<'_, impl Node>) {
    let is_limited = |error| matches!(error, AcquireError::Limited { .. });
    it.fill_for_good();

    let [ours, theirs] = [(); 2].map(|()| it.concurrency_limiter("calls", 3).without_waiting());
    let _permits = ours.acquire_many(3).await.expect("should be admitted");
    assert!(theirs.acquire().await.is_err_and(is_limited));

    let [ours, theirs] = [(); 2].map(|()| it.rate_limiter("calls", 10));
    ours.acquire_many(7).await.expect("should be admitted");
    assert!(theirs.acquire_many(4).await.is_err_and(is_limited));
    theirs.acquire_many(3).await.expect("should be admitted");

    // A suspension reaches other instances.
    let stored = || it.say("GET mtaio:rate:suspended");
    let is_suspended = async || {
        let result = it.rate_limiter("suspended", 10).acquire().await;
        result.is_err_and(|error| error.retry_after() > Some(HOUR / 2))
    };
    it.rate_limiter("suspended", 10).suspend_for(HOUR);
    it.on.until("the suspension isn't stored", async || stored().contains("e0 ")).await;
    assert!(is_suspended().await);

    // It also survives if the server's clock goes back.
    let stored = stored();
    let (debt, _time) = stored.split_once(' ').expect("expected two fields");
    it.configure("maxmemory 0");
    it.shell(&format!("redis-cli -c set mtaio:rate:suspended '{debt} 9000000000000000'"));
    it.fill_for_good();
    assert!(is_suspended().await);
}

pub(crate) async fn subkeys_do_not_grow_a_full_server(it: Deployment<'_, impl Node>) {
    it.fill_for_good();

    for address in 0..10 {
        // A new limiter knows of no outage, so it calls the server.
        let limiter = || it.rate_limiter("clients", 10).for_key(&address.to_string());

        let taking = limiter().expect("valid key");
        let error = taking.acquire().await.expect_err("the fallback should apply");
        assert_matches!(error, AcquireError::Unavailable { .. });
        assert_matches!(taking.last_error().as_deref(), Some(NodeError::Full { .. }));

        let pausing = limiter().expect("valid key");
        pausing.pause_for(HOUR);
        it.on.until("the pause isn't rejected", async || pausing.stats().failed > 0).await;

        assert_eq!(it.say(&format!("EXISTS mtaio:rate:clients|{address}")), ":0");
    }
}
