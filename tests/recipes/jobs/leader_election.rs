//! Two instances, of which `a` is elected first. The leader sends invoices once a minute.

use std::assert_matches;
use std::cell::Cell;

use mtaio::Runtime;
use mtaio_sim::net::Link;

use super::simulated::{
    Current, Process, call, mtaio_redis, mtaio_tokio, net, sim, simulate, sleep,
};
use crate::support::{Fault, MINUTE, SECOND, Service, tracing_subscriber};

recipe!("examples/recipes/lease_leader_election.rs", send_invoices);

const MAILER: Service = Service("mailer");

thread_local! {
    /// The database rejects smaller tokens.
    static MIN_FENCE: Cell<u64> = const { Cell::new(0) };
}

async fn send_invoices(fence: u64) -> anyhow::Result<bool> {
    if fence < MIN_FENCE.get() {
        return Ok(false);
    }
    call(MAILER, fence).await.map(|()| true)
}

async fn start() -> [Process; 2] {
    mtaio_redis::start_server();
    let leader = Process::start("a", main());
    sleep(SECOND).await;
    [leader, Process::start("b", main())]
}

/// Asserts that one instance sends invoices over the next two minutes, and returns its token.
async fn sole_leader() -> u64 {
    let sent = MAILER.succeeded().len();
    sleep(2 * MINUTE).await;
    let fences = MAILER.succeeded().split_off(sent);
    assert_matches!(fences[..], [first, second] if first == second, "{fences:?}");
    fences[0]
}

#[test]
fn invoices_resume_after_each_outage_of_the_mailer() {
    simulate(async || {
        let processes = start().await;
        for fault in [Fault::Hang, Fault::Fail, Fault::Hang] {
            MAILER.start_incident(fault);
            sleep(5 * MINUTE).await;
            MAILER.recover();
            sleep(MINUTE).await;
            sole_leader().await;
        }
        for process in processes {
            process.shut_down().await?;
        }
        Ok(())
    });
}

#[test]
fn the_other_instance_takes_over_after_a_partition_and_after_a_crash() {
    simulate(async || {
        let [_a, b] = start().await;
        let first = sole_leader().await;

        net().partition(["a"], ["redis"]);
        sleep(15 * SECOND).await;
        let second = sole_leader().await;

        net().heal();
        b.crash();
        sleep(15 * SECOND).await;
        let third = sole_leader().await;
        assert!(first < second && second < third, "{first}, {second}, {third}");
        Ok(())
    });
}

/// As after a partition, in which a leader on the old primary has written with a greater token.
#[test]
fn a_leader_whose_token_is_rejected_gets_a_new_one_or_hands_over() {
    simulate(async || {
        let [a, b] = start().await;
        let reject_the_token = async || {
            MIN_FENCE.set(sole_leader().await + 1);
            sleep(MINUTE + 5 * SECOND).await;
            assert!(sole_leader().await >= MIN_FENCE.get());
        };
        reject_the_token().await;
        reject_the_token().await;

        b.shut_down().await?;
        sleep(5 * SECOND).await;
        reject_the_token().await;
        a.shut_down().await
    });
}

#[test]
fn a_shutdown_lets_a_slow_call_finish_and_then_hands_over() {
    simulate(async || {
        MAILER.inject(Fault::Delay(3 * SECOND), 1..=1);
        let [a, _b] = start().await;
        let signalled = sim().now();
        a.shut_down().await?;
        assert!(sim().now() < signalled + 3 * SECOND, "it should exit when the call has ended");

        sleep(2 * SECOND).await;
        let fences = MAILER.succeeded();
        assert_matches!(fences[..], [first, second] if first < second, "{fences:?}");
        Ok(())
    });
}

#[test]
fn a_shutdown_during_a_hang_still_hands_over() {
    simulate(async || {
        MAILER.hang_once();
        let [a, _b] = start().await;
        a.shut_down().await.unwrap_err();

        sleep(15 * SECOND).await;
        assert!(sole_leader().await > MAILER.called()[0]);
        Ok(())
    });
}

#[test]
fn a_write_that_commits_after_its_leader_has_crashed_has_an_older_token() {
    simulate(async || {
        MAILER.inject(Fault::CommitAfter(3 * MINUTE), 1..=1);
        let [leader, _follower] = start().await;
        leader.crash();

        sleep(5 * MINUTE).await;
        let fences = MAILER.succeeded();
        assert!(fences[1..].iter().any(|fence| *fence < fences[0]), "{fences:?}");
        Ok(())
    });
}

#[test]
fn a_leader_that_stalls_leads_again_within_a_second_or_is_replaced() {
    simulate(async || {
        mtaio_redis::start_server();
        // With some latency, the reply to a late renewal can't save the lease.
        net().set_all_links(Link::new().latency(SECOND / 1_000));
        let a = Process::start("a", main());
        sleep(SECOND).await;
        for leaders in [2, 3] {
            a.stall(12 * SECOND);
            sleep(13 * SECOND).await;
            assert_eq!(MAILER.succeeded().len(), leaders, "each new leader sends immediately");
        }

        let _b = Process::start("b", main());
        let first = sole_leader().await;
        a.stall(12 * SECOND);
        sleep(13 * SECOND).await;
        assert!(sole_leader().await > first);
        Ok(())
    });
}
