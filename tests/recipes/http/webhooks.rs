//! A job queue that delivers to two customers on one host.

use mtaio::{RuntimeExt, Task};
use mtaio_jobs::admin::Admin;
use mtaio_jobs::{Job, JobExt, JobQueue, RunReport};
use mtaio_test::canary::{CANARY, Search};
use tower::ServiceExt;

use super::upstream::reqwest;
use crate::jobs::simulated::{HOUR, sim, simulate, sleep, store};
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service};

recipe!("docs/http/http.md#webhooks");

const BROKEN: Service = Service("https://hooks.example/broken");
const HEALTHY: Service = Service("https://hooks.example/healthy");

/// Each job is the URL of its customer, with an optional query. A group names the customer instead.
fn start() -> anyhow::Result<(JobQueue<String>, Task<RunReport>)> {
    let queue = JobQueue::<String>::builder("webhooks").snooze_when_rejected().max_age(24 * HOUR);
    let queue = queue.build(&sim(), store())?;
    let client = client(&sim()).unwrap();
    let handler = move |job: Job<String>| {
        let client = client.clone();
        async move {
            let key = job.idempotency_key_with_kind();
            let customer = job.group().or_else(|| job.split('?').next());
            let customer = Customer(customer.unwrap().to_owned());
            deliver(&client, &job, customer, &key, Bytes::new()).await
        }
    };
    let workers = queue.clone();
    Ok((queue, sim().spawn(async move { workers.run(64, handler).await })))
}

#[test]
fn an_outage_affects_one_customer_who_gets_every_event_afterwards() {
    simulate(async || {
        let (queue, _workers) = start()?;
        for (incident, fault) in (1..).zip([Fault::Hang, Fault::Fail, Fault::Reject]) {
            BROKEN.start_incident(fault);
            for _ in 0..30 {
                queue.push(&BROKEN.0.to_owned()).await?;
            }
            sleep(MINUTE).await;
            queue.push(&HEALTHY.0.to_owned()).await?;
            sleep(SECOND).await;
            assert_eq!(HEALTHY.succeeded().len(), incident, "{fault:?}");

            BROKEN.recover();
            sleep(20 * MINUTE).await;
            assert_eq!(BROKEN.succeeded().len(), 30 * incident, "{fault:?}");
        }
        Ok(())
    });
}

#[test]
fn retry_after_is_honored_for_up_to_an_hour() {
    simulate(async || {
        let (queue, _workers) = start()?;
        BROKEN.inject(Fault::Throttle(10 * MINUTE), 1..=1);
        BROKEN.inject(Fault::Throttle(100_000 * HOUR), 2..=2);
        queue.push(&BROKEN.0.to_owned()).await?;
        for (wait, calls) in [(9 * MINUTE, 1), (HOUR, 2), (10 * MINUTE, 3)] {
            sleep(wait).await;
            assert_eq!(BROKEN.called().len(), calls);
        }
        assert_eq!(BROKEN.succeeded().len(), 1);
        Ok(())
    });
}

#[test]
fn events_that_always_fail_do_not_hold_up_the_other_events_of_their_customer() {
    simulate(async || {
        let (queue, _workers) = start()?;
        let bad = Service("https://hooks.example/healthy?bad");
        bad.start_incident(Fault::Fail);
        for _ in 0..5 {
            queue.push(&bad.0.to_owned()).await?;
        }

        for sent in 1..=20 {
            queue.push(&HEALTHY.0.to_owned()).await?;
            sleep(MINUTE).await;
            assert_eq!(HEALTHY.succeeded().len(), sent);
        }
        assert!(bad.called().len() > 10, "the bad events should have been retried");
        Ok(())
    });
}

#[test]
fn a_customer_who_takes_half_of_the_concurrent_calls_gets_each_event_once() {
    simulate(async || {
        let (queue, _workers) = start()?;
        HEALTHY.set_capacity(Capacity { concurrency: 32, latency: SECOND });
        for _ in 0..128 {
            queue.push(&HEALTHY.0.to_owned()).await?;
        }
        sleep(5 * MINUTE).await;
        assert_eq!((HEALTHY.called().len(), HEALTHY.succeeded().len()), (128, 128));
        Ok(())
    });
}

#[test]
fn an_event_that_commits_after_its_timeout_is_delivered_again() {
    simulate(async || {
        let (queue, _workers) = start()?;
        HEALTHY.inject(Fault::CommitAfter(2 * MINUTE), 1..=1);
        queue.push(&HEALTHY.0.to_owned()).await?;
        sleep(5 * MINUTE).await;
        assert_eq!(HEALTHY.succeeded().len(), 2, "that is what the idempotency key is for");
        Ok(())
    });
}

#[test]
fn the_url_of_a_failed_delivery_is_neither_logged_nor_stored() {
    simulate(async || {
        let search = Search::start(&sim());
        let (queue, _workers) = start()?;
        let admin = Admin::builder().queue(&queue).build()?;
        Service("hooks.example").start_incident(Fault::Fail);
        for (id, password) in [("refused", CANARY.to_owned()), ("invalid", format!("{CANARY}/pw"))]
        {
            let url = format!("http://hook:{password}@hooks.example/{CANARY}?token={CANARY}");
            queue.push(&url).id(id).group("acme").await?;
            sleep(MINUTE).await;

            let request = Request::get(format!("/queues/webhooks/jobs/{id}")).body(())?;
            let reply = admin.clone().oneshot(request).await?.into_body();
            assert!(reply.contains("no response"), "the error should be shown: {reply}");
            search.texts().add(reply);
        }
        search.finish(&["a job failed", "error sending request", "invalid port number"]);
        Ok(())
    });
}
