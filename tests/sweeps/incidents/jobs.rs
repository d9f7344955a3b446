//! Job queues with dead jobs, a pause or a key.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::FutureExt;
use mtaio::CancellationToken;
use mtaio_jobs::{Job, MemoryStore};

use super::background::{Mails, feed, jobs, mails, push};
use super::service::{EVENT_END, EVENT_START, Fault, Service};
use crate::support::MINUTE;

/// Runs `action` on the queue at a time since the service's start.
fn at<F>(service: &Service, time: Duration, mails: &Mails, action: fn(Mails) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let mails = mails.clone();
    service.at(time, move |service| service.spawn(action(mails).boxed()));
}

fn mails_without_retries(service: &Service) -> Result<Mails> {
    Ok(Mails::builder("mails").max_attempts(1).build(&service.rt, MemoryStore::new())?)
}

pub(super) fn jobs_die(service: &Service) -> Result<()> {
    jobs(service, mails_without_retries(service)?, |_| Fault::Fail)
}

/// 8,001 jobs die, and are removed when the event ends.
pub(super) fn dead_jobs_pile_up(service: &Service) -> Result<()> {
    let mails = mails_without_retries(service)?;
    at(service, EVENT_START, &mails, |mails| async move {
        for _ in 0..8_001 {
            push(mails.clone(), "invalid".into()).await;
        }
    });
    at(service, EVENT_END, &mails, |mails| async move {
        mails.remove_all_dead().await.unwrap();
    });
    jobs(service, mails, |mail| if mail == "invalid" { Fault::Fail } else { Fault::None })
}

/// The queue is paused, and has room for only five jobs.
pub(super) fn queue_is_full(service: &Service) -> Result<()> {
    let mails = Mails::builder("mails").max_jobs(5).build(&service.rt, MemoryStore::new())?;
    pause(service, EVENT_START, &mails);
    jobs(service, mails, |_| Fault::None)
}

/// The pause is long enough for `JobKeyIsStuck`, which must not fire.
pub(super) fn paused_queue(service: &Service) -> Result<()> {
    let mails = mails(service)?;
    pause(service, 10 * MINUTE, &mails);
    jobs(service, mails, |_| Fault::None)
}

fn pause(service: &Service, start: Duration, mails: &Mails) {
    at(service, start, mails, |mails| async move { assert!(mails.pause().await.unwrap()) });
    at(service, EVENT_END, mails, |mails| async move { assert!(mails.resume().await.unwrap()) });
}

/// The first job of a key fails until it is cancelled. `JobKeyIsStuck` takes 30 minutes by design,
/// so this incident begins early.
pub(super) fn key_is_stuck(service: &Service) -> Result<()> {
    let mails = mails(service)?;
    feed(service, &mails)?;
    at(service, 13 * MINUTE, &mails, |mails| async move {
        for mail in ["invalid", "receipt"] {
            mails.push(&mail.to_owned()).key("customer").id(mail).await.unwrap();
        }
    });
    at(service, EVENT_END, &mails, |mails| async move {
        assert!(mails.cancel("invalid").await.unwrap());
    });

    let send = |mail: Job<String>| async move {
        ensure!(mail.as_str() != "invalid", "the template is broken");
        Ok(())
    };
    let work = async move { drop(mails.run(4, send).until(&CancellationToken::new()).await) };
    service.spawn(work.boxed());
    Ok(())
}

/// Every four minutes, a key gets five jobs, which take 30 s each during the event.
pub(super) fn busy_key(service: &Service) -> Result<()> {
    let mails = mails(service)?;
    for _job in 0..5 {
        let mails = mails.clone();
        service.every(4 * MINUTE, move |_| {
            let mails = mails.clone();
            async move { drop(mails.push(&"digest".to_owned()).key("customer").await) }
        });
    }
    jobs(service, mails, |mail| if mail == "digest" { Fault::Slow(30) } else { Fault::None })
}
