//! An application that mails a welcome at startup.

use super::simulated::{Open, Process, call, file, mtaio_jobs, mtaio_tokio, sim, simulate, sleep};
use crate::support::{Fault, MINUTE, SECOND, Service, tracing_subscriber};

recipe!("examples/recipes/jobs_service.rs", send);

const MAILER: Service = Service("mailer");
const WELCOME: u64 = 0;
const NEWS: u64 = 1;

async fn send(mail: Job<Mail>, (): ()) -> anyhow::Result<()> {
    call(MAILER, if mail.text == "Welcome!" { WELCOME } else { NEWS }).await
}

/// Starts the application, and pushes a second mail for the same recipient a second later.
async fn start() -> anyhow::Result<Process> {
    let process = Process::start_blocking("shop", main);
    sleep(SECOND).await;

    let jobs = Jobs::builder(&sim(), file("shop", "jobs.db")).register(send).build()?;
    jobs.push(&Mail { to: "ada@example.com".into(), text: "News".into() }).await?;
    Ok(process)
}

#[test]
fn mails_arrive_once_and_in_order_after_each_outage() {
    simulate(async || {
        for fault in [Fault::Hang, Fault::Fail, Fault::Delay(2 * MINUTE), Fault::Hang] {
            let sent = MAILER.succeeded().len();
            MAILER.start_incident(fault);
            let process = start().await?;
            sleep(10 * MINUTE).await;
            MAILER.recover();
            sleep(20 * MINUTE).await;
            assert_eq!(MAILER.succeeded()[sent..], [WELCOME, NEWS], "{fault:?}");
            process.shut_down().await?;
        }
        Ok(())
    });
}

#[test]
fn a_rejected_mail_is_not_retried_and_does_not_block_the_next() {
    simulate(async || {
        MAILER.inject(Fault::Reject, 1..=1);
        let process = start().await?;
        sleep(10 * MINUTE).await;
        assert_eq!(MAILER.called(), [WELCOME, NEWS]);
        process.shut_down().await
    });
}

#[test]
fn neither_a_shutdown_nor_a_crash_loses_a_mail_in_flight() {
    simulate(async || {
        MAILER.start_incident(Fault::Hang);
        let process = Process::start_blocking("shop", main);
        sleep(SECOND).await;
        process.shut_down().await?;

        let process = Process::start_blocking("shop", main);
        sleep(SECOND).await;
        assert_eq!(MAILER.called(), [WELCOME; 2]);
        process.crash();

        MAILER.recover();
        let process = Process::start_blocking("shop", main);
        sleep(2 * MINUTE).await;
        assert_eq!(MAILER.succeeded(), [WELCOME; 3], "each start pushes one");
        process.shut_down().await
    });
}

#[test]
fn a_mail_that_always_fails_holds_up_its_recipient_only_until_its_last_attempt() {
    simulate(async || {
        MAILER.poison(Fault::Fail, [WELCOME]);
        let process = start().await?;
        while MAILER.succeeded().is_empty() {
            sleep(10 * MINUTE).await;
        }
        assert_eq!(MAILER.called().iter().position(|&mail| mail == NEWS), Some(20));
        process.shut_down().await
    });
}

#[test]
fn a_mail_that_goes_out_after_its_timeout_is_sent_again() {
    simulate(async || {
        MAILER.inject(Fault::CommitAfter(90 * SECOND), 1..=1);
        let process = start().await?;
        sleep(10 * MINUTE).await;
        assert_eq!(MAILER.called(), [WELCOME, WELCOME, NEWS]);
        assert_eq!(MAILER.succeeded().len(), 3, "jobs run at least once");
        process.shut_down().await
    });
}

#[test]
fn a_stall_that_is_longer_than_the_lease_loses_no_mail() {
    simulate(async || {
        MAILER.start_incident(Fault::Delay(2 * SECOND));
        for _ in 0..2 {
            let sent = MAILER.succeeded().len();
            let process = start().await?;
            process.stall(5 * MINUTE);
            sleep(20 * MINUTE).await;

            let mut mails = MAILER.succeeded().split_off(sent);
            mails.dedup();
            assert_eq!(mails, [WELCOME, NEWS]);
            process.shut_down().await?;
        }
        Ok(())
    });
}
