//! A job that pushes a mail for each subscriber.

use mtaio::RuntimeExt;
use mtaio_jobs::{JobState, JobsBuilder};

use super::simulated::{assert_at_least_once, call, net, sim, simulate, sleep, store};
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service};

recipe!("examples/recipes/jobs_newsletter.rs");

const MAILER: Service = Service("mailer");

/// Passes the subscriber's number to the mailer.
async fn send(mail: Job<Mail>, _: Arc<App>) -> anyhow::Result<()> {
    call(MAILER, mail.to.trim_end_matches("@example.com").parse()?).await
}

fn builder() -> JobsBuilder<Arc<App>> {
    Jobs::builder(&sim(), store())
}

fn app(jobs: JobsBuilder<Arc<App>>, subscribers: u64) -> anyhow::Result<App> {
    Ok(App {
        jobs: jobs.register(publish).build()?,
        subscribers: (0..subscribers).map(|user| format!("{user}@example.com")).collect(),
        news: "Today's news".into(),
    })
}

/// Runs a newsletter and its mails to their end, and returns the newsletter's state.
async fn run(app: App) -> anyhow::Result<JobState> {
    let jobs = app.jobs.clone();
    let id = jobs.push(&Newsletter).await?.id;
    jobs.workers(16, Arc::new(app)).until_empty().await.into_result()?;
    Ok(jobs.queue::<Newsletter>()?.status(&id).await?.state)
}

fn recipients() -> Vec<u64> {
    let mut recipients = MAILER.succeeded();
    recipients.sort_unstable();
    recipients
}

#[test]
fn a_bad_address_costs_no_other_subscriber_the_newsletter() {
    simulate(async || {
        let mut app = app(builder().register(send), 100)?;
        app.subscribers[0].clear();
        app.subscribers[1] = "x".repeat(300 << 10);

        assert_eq!(run(app).await?, JobState::Succeeded);
        assert_eq!(recipients(), Vec::from_iter(2..100));
        Ok(())
    });
}

#[test]
fn an_oversized_newsletter_dies_without_a_retry() {
    simulate(async || {
        let app = App { news: "x".repeat(300 << 10), ..app(builder().register(send), 3)? };
        let start = mtaio::Runtime::now(&sim());

        assert_eq!(run(app).await?, JobState::Dead);
        assert!(mtaio::Runtime::now(&sim()) - start < MINUTE, "no retry can succeed");
        assert!(MAILER.called().is_empty());
        Ok(())
    });
}

#[test]
fn a_newsletter_fails_if_mails_are_not_registered() {
    simulate(async || {
        assert_eq!(run(app(builder(), 3)?).await?, JobState::Dead);
        Ok(())
    });
}

#[test]
fn a_newsletter_is_retried_while_the_mail_queue_is_full() {
    simulate(async || {
        let jobs = builder().defaults(|queue| queue.max_jobs(5)).register(send);
        MAILER.start_incident(Fault::Delay(SECOND));

        assert_eq!(run(app(jobs, 12)?).await?, JobState::Succeeded);
        assert_eq!(recipients(), Vec::from_iter(0..12));
        Ok(())
    });
}

#[test]
fn a_mail_that_always_fails_gets_25_attempts_and_holds_up_no_other() {
    simulate(async || {
        MAILER.poison(Fault::Fail, [0]);
        run(app(builder().register(send), 3)?).await?;
        assert_eq!((MAILER.called().len(), recipients()), (25 + 2, vec![1, 2]));
        Ok(())
    });
}

#[test]
fn a_mailer_that_takes_half_of_the_workers_gets_each_mail_once() {
    simulate(async || {
        let jobs = builder().defaults(|queue| queue.timeout(MINUTE)).register(send);
        MAILER.set_capacity(Capacity { concurrency: 8, latency: 10 * SECOND });

        run(app(jobs, 100)?).await?;
        assert_eq!((MAILER.called().len(), recipients()), (100, Vec::from_iter(0..100)));
        Ok(())
    });
}

#[test]
fn a_stall_duplicates_only_the_mails_in_flight() {
    simulate(async || {
        MAILER.start_incident(Fault::CommitAfter(2 * SECOND));
        // This call is in flight during the first stall, so its mail needs a second attempt.
        MAILER.inject(Fault::Hang, 20..=20);
        let host = net().host("worker");
        let jobs = Jobs::builder(&host, store()).register(send);
        let newsletter = host.spawn(run(app(jobs, 100)?));

        for _ in 0..2 {
            sleep(3 * SECOND).await;
            host.stall(2 * MINUTE);
            sleep(2 * MINUTE).await;
        }
        assert_eq!(newsletter.await??, JobState::Succeeded);
        assert_at_least_once(MAILER, 0..100, 2 * 16);
        Ok(())
    });
}
