//! A report at 03:00 in Berlin, which is 02:00 UTC in January.

use std::time::UNIX_EPOCH;

use super::simulated::{
    Current, HOUR, Process, call, mtaio_redis, mtaio_tokio, sim, simulate, sleep,
};
use crate::support::{Fault, MINUTE, Service, tracing_subscriber};

recipe!("examples/recipes/jobs_nightly.rs", write);

const DATABASE: Service = Service("database");

fn night(number: u32) -> SystemTime {
    UNIX_EPOCH + (20_100 + number) * 24 * HOUR + 2 * HOUR
}

async fn write(report: Job<Report>, _context: ()) -> anyhow::Result<()> {
    let number = (0..10).position(|number| night(number) == report.until);
    call(DATABASE, number.expect("a run should be due at 03:00") as u64).await
}

/// Moves the clock to five minutes before a run.
fn skip_to(number: u32) {
    sim().set_wall_clock(night(number) - 5 * MINUTE);
}

#[test]
fn three_instances_write_each_report_once_although_attempts_fail_or_hang() {
    simulate(async || {
        skip_to(0);
        mtaio_redis::start_server();
        let _processes = ["a", "b", "c"].map(|host| Process::start(host, main()));
        for (number, fault) in (0..).zip([Fault::Hang, Fault::Fail, Fault::Hang]) {
            skip_to(number);
            DATABASE.start_incident(fault);
            sleep(10 * MINUTE).await;
            DATABASE.recover();
            sleep(HOUR).await;
        }
        assert_eq!(DATABASE.succeeded(), [0, 1, 2]);
        Ok(())
    });
}

#[test]
fn a_report_that_keeps_failing_makes_way_for_the_next() {
    simulate(async || {
        skip_to(0);
        mtaio_redis::start_server();
        DATABASE.start_incident(Fault::Fail);
        let process = Process::start("a", main());
        for number in 0..2 {
            skip_to(number);
            sleep(20 * MINUTE).await;
        }

        DATABASE.recover();
        sleep(HOUR).await;
        assert_eq!(DATABASE.succeeded(), [1]);
        process.shut_down().await
    });
}

#[test]
fn a_shutdown_does_not_wait_for_a_slow_report_and_a_missed_one_is_made_up() {
    simulate(async || {
        skip_to(0);
        mtaio_redis::start_server();
        DATABASE.inject(Fault::Delay(30 * MINUTE), 1..=1);
        let process = Process::start("a", main());
        sleep(10 * MINUTE).await;
        process.shut_down().await?;

        for (time, expected) in [(night(0) + HOUR, &[0][..]), (night(1) + HOUR, &[0, 1])] {
            sim().set_wall_clock(time);
            let process = Process::start("a", main());
            sleep(MINUTE).await;
            assert_eq!(DATABASE.succeeded(), expected);
            process.shut_down().await?;
        }
        Ok(())
    });
}

#[test]
fn a_report_that_commits_after_its_timeout_is_written_again_for_the_same_night() {
    simulate(async || {
        skip_to(0);
        mtaio_redis::start_server();
        DATABASE.inject(Fault::CommitAfter(HOUR + 5 * MINUTE), 1..=1);
        let process = Process::start("a", main());
        sleep(HOUR + 15 * MINUTE).await;
        assert_eq!(DATABASE.succeeded(), [0, 0], "the page asks for idempotent work");

        skip_to(1);
        sleep(10 * MINUTE).await;
        assert_eq!(DATABASE.succeeded(), [0, 0, 1]);
        process.shut_down().await
    });
}

#[test]
fn a_report_that_becomes_due_during_a_stall_is_written_once_afterwards() {
    simulate(async || {
        skip_to(0);
        mtaio_redis::start_server();
        let process = Process::start("a", main());
        for (number, expected) in [(0, &[0][..]), (1, &[0, 1])] {
            skip_to(number);
            sleep(MINUTE).await;
            process.stall(HOUR);

            sleep(HOUR + 2 * MINUTE).await;
            assert_eq!(DATABASE.succeeded(), expected);
        }
        process.shut_down().await
    });
}

#[test]
fn another_instance_writes_the_report_of_a_stalled_one() {
    simulate(async || {
        skip_to(0);
        mtaio_redis::start_server();
        DATABASE.hang_once();
        let stalled = Process::start("a", main());
        sleep(6 * MINUTE).await;
        stalled.stall(20 * MINUTE);

        let other = Process::start("b", main());
        sleep(5 * MINUTE).await;
        assert_eq!(DATABASE.succeeded(), [0]);
        other.shut_down().await?;

        sleep(20 * MINUTE).await;
        skip_to(1);
        sleep(10 * MINUTE).await;
        assert_eq!(DATABASE.called(), [0, 0, 1]);
        stalled.shut_down().await
    });
}
