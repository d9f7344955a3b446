//! A job queue that delivers to several customers on one host.

use std::cell::Cell;

use futures::StreamExt;
use mtaio::{RuntimeExt, Task};
use mtaio_jobs::Jobs;
use mtaio_jobs::admin::Admin;
use mtaio_test::canary::{CANARY, Search};
use tower::ServiceExt;

use super::upstream::reqwest;
use crate::jobs::simulated::{HOUR, sim, simulate, sleep, store};
use crate::support::tenants::{self, Condition, Outcome, TENANTS, Traffic};
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service};

recipe!("examples/recipes/http_webhooks.rs");

const BROKEN: Service = Service("https://hooks.example/broken");
const HEALTHY: Service = Service("https://hooks.example/healthy");

thread_local!(static STARTS: Cell<u32> = const { Cell::new(0) });

/// Counts the attempts, and records each event that is delivered, if it is a number.
async fn observed(job: Job<Delivery>, client: Client) -> Result<(), AnyError> {
    STARTS.update(|starts| starts + 1);
    let item = job.event.parse();
    handle(job, client).await?;
    item.into_iter().for_each(|item| tenants::record(&sim(), item));
    Ok(())
}

fn jobs() -> anyhow::Result<Jobs<Client>> {
    Ok(Jobs::builder(&sim(), store()).register(observed).build()?)
}

fn start() -> anyhow::Result<(Jobs<Client>, Task<()>)> {
    let jobs = jobs()?;
    let client = client(&sim()).unwrap();
    let pool = jobs.clone();
    Ok((jobs, sim().spawn(async move { drop(pool.workers(64, client).await) })))
}

/// The customer is the URL without its query.
fn event_for(url: Service) -> Delivery {
    let customer = url.0.split('?').next().unwrap().to_owned();
    Delivery { customer, url: url.0.to_owned(), event: String::new() }
}

#[test]
fn the_backlog_of_a_customer_who_is_down_stays_in_the_queue_and_delays_no_other() {
    for fault in [Fault::Fail, Fault::Hang] {
        simulate(async || {
            let (queue, _workers) = start()?;
            BROKEN.reset();
            BROKEN.start_incident(fault);
            STARTS.set(0);
            for _ in 0..2_000 {
                queue.push(&event_for(BROKEN)).await?;
            }

            let traffic = Traffic { per_second: 1, seconds: 90, tenant_of: |_| 1 };
            let Outcome { others, .. } = deliver_all(&queue, traffic, Condition::Healthy).await?;
            let starts = STARTS.get() - 90;
            assert!(starts < 90 * 350, "{starts} starts with {fault:?}");
            assert!(BROKEN.called().len() < 200, "the breaker should spare the customer");
            assert!(others.missing == 0 && others.longest < SECOND, "{fault:?}: {others:?}");

            BROKEN.recover();
            sleep(2 * MINUTE).await;
            assert_eq!(BROKEN.succeeded().len(), 2_000, "{fault:?}");
            Ok(())
        });
    }
}

#[test]
fn jobs_that_have_reached_their_max_age_die_quickly_and_block_only_their_customer() {
    simulate(async || {
        let queue = jobs()?;
        for _ in 0..1_500 {
            queue.push(&event_for(BROKEN)).await?;
        }
        sleep(MAX_AGE).await;

        BROKEN.start_incident(Fault::Fail);
        let (queue, _workers) = start()?;
        sleep(3 * SECOND).await;
        assert_eq!(queue.queue::<Delivery>()?.counts().await?.dead, 1_500);
        assert!(queue.push(&event_for(BROKEN)).await.is_err(), "the group should be full");
        queue.push(&event_for(HEALTHY)).await?;
        Ok(())
    });
}

#[test]
fn no_event_is_lost_and_the_others_wait_only_for_their_own_throttle() {
    for (condition, max_wait) in [
        (Condition::OneKeyHangs, SECOND),
        (Condition::OneCallHangsOnce, SECOND),
        (Condition::OneTenantStaysThrottled(5 * SECOND), SECOND),
        (Condition::EveryoneIsThrottledBriefly(5 * SECOND), 10 * SECOND),
    ] {
        simulate(async || {
            let (queue, _workers) = start()?;
            let traffic = Traffic { per_second: 10, seconds: 60, tenant_of: tenants::in_turn };
            let Outcome { others, .. } = deliver_all(&queue, traffic, condition).await?;
            assert!(others.missing == 0 && others.longest < max_wait, "{condition:?}: {others:?}");

            TENANTS[0].recover();
            sleep(2 * MINUTE).await;
            assert_eq!(traffic.outcome().first.missing, 0, "{condition:?}");
            Ok(())
        });
    }
}

/// Returns the outcome a second after the last push.
async fn deliver_all(
    queue: &Jobs<Client>,
    traffic: Traffic,
    condition: Condition,
) -> anyhow::Result<Outcome> {
    let mut items = traffic.start(&sim(), condition);
    while let Some(item) = items.next().await {
        let customer = TENANTS[(traffic.tenant_of)(item) as usize];
        queue.push(&Delivery { event: item.to_string(), ..event_for(customer) }).await?;
    }
    sleep(SECOND).await;
    Ok(traffic.outcome())
}

#[test]
fn an_outage_affects_one_customer_who_gets_every_event_afterwards() {
    simulate(async || {
        let (queue, _workers) = start()?;
        for (incident, fault) in (1..).zip([Fault::Hang, Fault::Fail, Fault::Reject]) {
            BROKEN.start_incident(fault);
            for _ in 0..30 {
                queue.push(&event_for(BROKEN)).await?;
            }
            sleep(MINUTE).await;
            queue.push(&event_for(HEALTHY)).await?;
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
fn after_a_long_outage_no_event_is_dead_and_all_arrive_within_30_s() {
    for (outage, events) in [(HOUR, 20), (8 * HOUR, 3)] {
        simulate(async || {
            let (queue, _workers) = start()?;
            BROKEN.reset();
            queue.push(&event_for(BROKEN)).await?;
            sleep(SECOND).await;

            BROKEN.start_incident(Fault::Fail);
            for _ in 0..events {
                queue.push(&event_for(BROKEN)).await?;
            }
            sleep(outage).await;
            BROKEN.recover();
            sleep(30 * SECOND).await;
            assert_eq!(BROKEN.succeeded().len(), 1 + events, "{outage:?}");
            Ok(())
        });
    }
}

#[test]
fn retry_after_is_honored_for_up_to_an_hour() {
    simulate(async || {
        let (queue, _workers) = start()?;
        BROKEN.inject(Fault::Throttle(10 * MINUTE), 1..=1);
        BROKEN.inject(Fault::Throttle(100_000 * HOUR), 2..=2);
        queue.push(&event_for(BROKEN)).await?;
        for (wait, calls) in [(9 * MINUTE, 1), (HOUR, 2), (10 * MINUTE, 3)] {
            sleep(wait).await;
            assert_eq!(BROKEN.called().len(), calls);
        }
        assert_eq!(BROKEN.succeeded().len(), 1);
        Ok(())
    });
}

#[test]
fn events_that_always_fail_delay_the_other_events_of_their_customer_by_minutes_at_most() {
    simulate(async || {
        let (queue, _workers) = start()?;
        let bad = Service("https://hooks.example/healthy?bad");
        bad.start_incident(Fault::Fail);
        for _ in 0..5 {
            queue.push(&event_for(bad)).await?;
        }

        for sent in 1..=20 {
            queue.push(&event_for(HEALTHY)).await?;
            sleep(MINUTE).await;
            // The bad events open the breaker, and compete for its probes.
            assert!(HEALTHY.succeeded().len() + 6 >= sent);
        }
        sleep(6 * MINUTE).await;
        assert_eq!(HEALTHY.succeeded().len(), 20);
        assert!(bad.called().len() > 10, "the bad events should have been retried");
        Ok(())
    });
}

#[test]
fn a_customer_who_takes_half_of_the_concurrent_calls_gets_each_event_once() {
    simulate(async || {
        let (queue, _workers) = start()?;
        HEALTHY.set_capacity(Capacity { concurrency: 8, latency: SECOND });
        for _ in 0..128 {
            queue.push(&event_for(HEALTHY)).await?;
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
        queue.push(&event_for(HEALTHY)).await?;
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
        let admin =
            Admin::builder().authorize(|_| true).queue(queue.queue::<Delivery>()?).build()?;
        Service("hooks.example").start_incident(Fault::Fail);
        for (id, password) in [("refused", CANARY.to_owned()), ("invalid", format!("{CANARY}/pw"))]
        {
            let url = format!("http://hook:{password}@hooks.example/{CANARY}?token={CANARY}");
            let event = Delivery { url, customer: id.to_owned(), ..event_for(HEALTHY) };
            queue.push(&event).id(id).await?;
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
