//! An application that mails a welcome at startup, and a newsletter at 07:00.

use std::time::UNIX_EPOCH;

use super::simulated::{
    HOUR, Open, Process, call, mtaio_jobs, mtaio_tokio, sim, simulate, sleep, store,
};
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, tracing_subscriber};

recipe!("docs/jobs/jobs.md#an-application", send);

const MAILER: Service = Service("mailer");
const WELCOME: u64 = 0;
const NEWS: u64 = 1;

async fn send(mail: Job<Mail>, _: Arc<App>) -> anyhow::Result<()> {
    call(MAILER, if mail.text == "Welcome!" { WELCOME } else { NEWS }).await
}

/// Starts the application five minutes before the given day's newsletter.
fn start(day: u32) -> Process {
    sim().set_wall_clock(UNIX_EPOCH + (20_100 + day) * 24 * HOUR + 7 * HOUR - 5 * MINUTE);
    Process::start_blocking("shop", main)
}

#[test]
fn mails_arrive_once_and_in_order_after_each_outage() {
    simulate(async || {
        let faults = [Fault::Hang, Fault::Fail, Fault::Delay(2 * MINUTE), Fault::Hang];
        for (day, fault) in (0..).zip(faults) {
            let sent = MAILER.succeeded().len();
            MAILER.start_incident(fault);
            let process = start(day);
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
        let process = start(0);
        sleep(10 * MINUTE).await;
        assert_eq!(MAILER.called(), [WELCOME, NEWS]);
        process.shut_down().await
    });
}

#[test]
fn neither_a_shutdown_nor_a_crash_loses_a_mail_in_flight() {
    simulate(async || {
        MAILER.start_incident(Fault::Hang);
        let process = start(0);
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
        let process = start(0);
        while MAILER.succeeded().is_empty() {
            sleep(10 * MINUTE).await;
        }
        assert_eq!(MAILER.called().iter().position(|&mail| mail == NEWS), Some(25));
        process.shut_down().await
    });
}

#[test]
fn an_empty_address_costs_no_other_subscriber_the_newsletter() {
    simulate(async || {
        let jobs = Jobs::builder(&sim(), store()).register(send).register(publish).build()?;
        let mut subscribers = Vec::from_iter((0..100).map(|user| format!("{user}@example.com")));
        subscribers[10].clear();
        let app = Arc::new(App { jobs: jobs.clone(), subscribers });

        jobs.push(&Newsletter).await?;
        jobs.drain(app).await?;
        assert_eq!(MAILER.succeeded(), [NEWS; 99]);
        Ok(())
    });
}

#[test]
fn a_newsletter_is_retried_while_the_mail_queue_is_full() {
    simulate(async || {
        let jobs = Jobs::builder(&sim(), store()).defaults(|queue| queue.max_jobs(5));
        let jobs = jobs.register(send).register(publish).build()?;
        let subscribers = Vec::from_iter((0..12).map(|user| format!("{user}@example.com")));
        let app = Arc::new(App { jobs: jobs.clone(), subscribers });
        MAILER.start_incident(Fault::Delay(SECOND));

        jobs.push(&Newsletter).await?;
        jobs.workers(4, app).until_empty().await.into_result()?;
        assert_eq!(MAILER.succeeded(), [NEWS; 12]);
        Ok(())
    });
}

#[test]
fn a_mail_that_goes_out_after_its_timeout_is_sent_again() {
    simulate(async || {
        MAILER.inject(Fault::CommitAfter(90 * SECOND), 1..=1);
        let process = start(0);
        sleep(10 * MINUTE).await;
        assert_eq!(MAILER.succeeded(), [WELCOME, WELCOME, NEWS], "jobs run at least once");
        process.shut_down().await
    });
}

#[test]
fn a_mailer_that_takes_half_of_the_workers_gets_each_mail_once() {
    simulate(async || {
        let jobs = Jobs::builder(&sim(), store()).defaults(|queue| queue.timeout(MINUTE));
        let jobs = jobs.register(send).register(publish).build()?;
        let subscribers = Vec::from_iter((0..100).map(|user| format!("{user}@example.com")));
        let app = Arc::new(App { jobs: jobs.clone(), subscribers });
        MAILER.set_capacity(Capacity { concurrency: 8, latency: 10 * SECOND });

        jobs.push(&Newsletter).await?;
        jobs.workers(16, app).until_empty().await.into_result()?;
        assert_eq!((MAILER.called().len(), MAILER.succeeded().len()), (100, 100));
        Ok(())
    });
}
