//! A report that every instance tries to send.

use super::simulated::{Current, Process, call, mtaio_redis, mtaio_tokio, net, simulate, sleep};
use crate::support::{Fault, SECOND, Service};

recipe!("examples/recipes/lease_at_most_once.rs", send_report);

const MAILER: Service = Service("mailer");

async fn send_report() -> anyhow::Result<()> {
    call(MAILER, 0).await
}

#[test]
fn the_report_is_sent_once_after_two_failures() {
    simulate(async || {
        mtaio_redis::start_server();
        MAILER.inject(Fault::Fail, 1..=2);
        for succeeds in [false, false, true, true] {
            assert_eq!(Process::start("a", main()).exit().await.is_ok(), succeeds);
        }
        assert_eq!(MAILER.called().len(), 3);
        Ok(())
    });
}

#[test]
fn a_slow_report_keeps_its_claim_and_succeeds_without_the_server() {
    simulate(async || {
        mtaio_redis::start_server();
        MAILER.start_incident(Fault::Delay(30 * SECOND));
        let slow = Process::start("a", main());
        sleep(SECOND).await;
        net().partition(["a"], ["redis"]);

        Process::start("b", main()).exit().await?;
        slow.exit().await?;
        assert_eq!(MAILER.called().len(), 1);
        Ok(())
    });
}

#[test]
fn a_report_that_hangs_is_an_error_and_is_not_sent_again() {
    simulate(async || {
        mtaio_redis::start_server();
        MAILER.hang_once();
        Process::start("a", main()).exit().await.unwrap_err();
        Process::start("b", main()).exit().await?;
        assert_eq!(MAILER.called().len(), 1);
        Ok(())
    });
}

#[test]
fn three_instances_that_start_together_send_one_report() {
    simulate(async || {
        mtaio_redis::start_server();
        for process in ["a", "b", "c"].map(|host| Process::start(host, main())) {
            process.exit().await?;
        }
        assert_eq!(MAILER.called().len(), 1);
        Ok(())
    });
}

#[test]
fn a_report_that_goes_out_after_its_timeout_is_not_sent_again() {
    simulate(async || {
        mtaio_redis::start_server();
        MAILER.start_incident(Fault::CommitAfter(90 * SECOND));
        Process::start("a", main()).exit().await.unwrap_err();
        Process::start("b", main()).exit().await?;

        sleep(120 * SECOND).await;
        assert_eq!(MAILER.succeeded().len(), 1);
        Ok(())
    });
}

#[test]
fn an_instance_that_stalls_keeps_its_claim() {
    simulate(async || {
        mtaio_redis::start_server();
        MAILER.start_incident(Fault::Delay(5 * SECOND));
        let stalled = Process::start("a", main());
        sleep(SECOND).await;
        stalled.stall(90 * SECOND);
        sleep(80 * SECOND).await;

        Process::start("b", main()).exit().await?;
        stalled.exit().await?;
        assert_eq!(MAILER.called().len(), 1);
        Ok(())
    });
}
