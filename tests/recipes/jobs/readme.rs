//! The README's program, which pushes one receipt at startup.

use super::simulated::{
    Open, Process, assert_at_least_once, call, file, mtaio_jobs, mtaio_tokio as mtaio_smol, sim,
    simulate, sleep,
};
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, tracing_subscriber};

recipe!("examples/recipes/jobs_receipts.rs", send);

const MAILER: Service = Service("mailer");

async fn send(receipt: Job<Receipt>, _context: ()) -> anyhow::Result<()> {
    call(MAILER, receipt.order).await
}

#[test]
fn a_failed_receipt_is_retried_and_a_restart_does_not_send_it_again() {
    simulate(async || {
        MAILER.inject(Fault::Fail, 1..=3);
        for _ in 0..2 {
            let process = Process::start_blocking("shop", main);
            sleep(5 * MINUTE).await;
            assert_eq!(MAILER.succeeded(), [17]);
            process.crash();
        }
        Ok(())
    });
}

#[test]
fn a_receipt_survives_two_crashes_during_its_call() {
    simulate(async || {
        MAILER.inject(Fault::Hang, 1..=2);
        for attempts in 1..=2 {
            let process = Process::start_blocking("shop", main);
            sleep(45 * SECOND).await;
            assert_eq!(MAILER.called().len(), attempts);
            process.crash();
        }

        let _process = Process::start_blocking("shop", main);
        sleep(5 * MINUTE).await;
        assert_eq!(MAILER.succeeded(), [17]);
        Ok(())
    });
}

#[test]
fn a_receipt_is_sent_after_two_calls_that_hang() {
    simulate(async || {
        MAILER.inject(Fault::Hang, 1..=2);
        let _process = Process::start_blocking("shop", main);
        sleep(10 * MINUTE).await;
        assert_eq!(MAILER.succeeded(), [17]);
        Ok(())
    });
}

#[test]
fn a_receipt_that_goes_out_after_its_timeout_is_sent_again() {
    simulate(async || {
        MAILER.inject(Fault::CommitAfter(90 * SECOND), 1..=1);
        let _process = Process::start_blocking("shop", main);
        sleep(5 * MINUTE).await;
        assert_eq!(MAILER.succeeded(), [17, 17], "the README warns of this");
        Ok(())
    });
}

#[test]
fn no_receipt_is_retried_when_they_arrive_at_twice_the_capacity() {
    simulate(async || {
        let capacity = Capacity { concurrency: 1, latency: 2 * SECOND };
        MAILER.set_capacity(capacity);
        let _process = Process::start_blocking("shop", main);
        let jobs: Jobs =
            Jobs::builder(&sim(), file("shop", "jobs.db")).declare::<Receipt>().build()?;

        // The backlog grows to 100 s, which is longer than the timeout.
        for order in 100..200 {
            jobs.push(&Receipt { order }).await?;
            sleep(capacity.interval() / 2).await;
        }

        sleep(2 * MINUTE).await;
        assert_eq!((MAILER.called().len(), MAILER.succeeded().len()), (101, 101));
        Ok(())
    });
}

#[test]
fn a_receipt_survives_two_stalls_during_its_call() {
    simulate(async || {
        MAILER.start_incident(Fault::Delay(20 * SECOND));
        let process = Process::start_blocking("shop", main);
        for attempts in 1..=2 {
            while MAILER.called().len() < attempts {
                sleep(SECOND).await;
            }
            process.stall(5 * MINUTE);
            sleep(5 * MINUTE).await;
        }

        sleep(10 * MINUTE).await;
        assert_at_least_once(MAILER, 17..18, 2);
        Ok(())
    });
}
