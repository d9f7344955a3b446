//! Retries and permanent errors, according to "Failover", and stalls, according to "Streamed
//! responses".

use futures::{StreamExt, stream};
use mtaio::policy::{Endpoints, Policy, Retry};
use mtaio::time::timeout;
use mtaio::{GiveUp, Runtime};
use mtaio_sim::Sim;

use crate::support::{MINUTE, SECOND};

fn classifying_policy(rt: &Sim) -> Policy<anyhow::Error> {
    let retry = Retry::builder().unless_permanent().build().unwrap();
    Policy::builder(rt).retry(retry).build().unwrap()
}

#[test]
fn a_permanent_error_spares_the_endpoint_unless_the_retry_takes_any_error() {
    Sim::run(0, async |rt| {
        let plain = Policy::builder(&rt)
            .retry(Retry::builder().any_error().build().unwrap())
            .build()
            .unwrap();
        for (policy, has_classifier) in [(classifying_policy(&rt), true), (plain, false)] {
            let regions = Endpoints::in_order(["eu", "us"]).build(&rt).unwrap();
            for _ in 0..5 {
                let reply = regions.run(&policy, async |region, _| {
                    anyhow::ensure!(*region == "us", GiveUp::new("not found"));
                    Ok(())
                });
                assert_eq!(reply.await.is_err(), has_classifier);
            }
            assert_eq!(regions.stats().endpoints[0].is_ejected, !has_classifier);
        }
    });
}

#[test]
fn a_retry_backs_off_once_the_call_has_tried_every_endpoint() {
    Sim::run(0, async |rt| {
        let regions = Endpoints::in_order(["eu", "us"]).build(&rt).unwrap();
        let policy = classifying_policy(&rt);
        let start = rt.now();

        let reply = regions.run(&policy, async |region, _| {
            anyhow::ensure!(rt.now() > start, "the region is down");
            Ok(*region)
        });
        assert_eq!(reply.await.unwrap(), "eu");
        let attempts = regions.stats().endpoints.into_iter().map(|region| region.attempts);
        assert_eq!(attempts.collect::<Vec<_>>(), [2, 1]);
    });
}

#[test]
fn only_an_idle_timeout_ends_a_reply_that_stalls() {
    Sim::run(0, async |rt| {
        let guarded = Policy::builder(&rt).idle_timeout(20 * SECOND).build().unwrap();
        for (policy, has_idle_timeout) in [(guarded, true), (classifying_policy(&rt), false)] {
            let providers = Endpoints::in_order(["one"]).timeout(SECOND).build(&rt).unwrap();
            let reply = providers.run_stream(&policy, async |_, _| {
                Ok(stream::iter([anyhow::Ok("Hi")]).chain(stream::pending()))
            });
            let mut reply = reply.await.unwrap();
            reply.next().await.unwrap().unwrap();

            let next = timeout(&rt, 60 * MINUTE, reply.next()).await;
            assert_eq!(matches!(next, Ok(Some(Err(_)))), has_idle_timeout);
            assert_eq!(providers.stats().endpoints[0].failures, u64::from(has_idle_timeout));
        }
    });
}
