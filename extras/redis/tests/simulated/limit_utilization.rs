//! Four instances use a shared rate limit fully, despite faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use mtaio::RuntimeExt;
use mtaio::limit::Rate;
use mtaio_redis::limit::{Fallback, SharedRateLimiter};
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

use super::limit_client::{Client, Condition};

const RATE: u32 = 200;
const BURST: u32 = 4;

#[derive(Clone, Copy)]
enum Fault {
    KillOneInstance,
    PauseServer,
}

/// Checks the admitted calls of 4 s, as a fraction of what the rate allows.
fn check_utilization(fault: Fault, expected: std::ops::RangeInclusive<f64>) {
    let expected = &expected;
    Sim::explore(Explore::new().seeds(0..5), |rt| async move {
        let (server, admitted) = (Client::new(&rt), Arc::<AtomicU32>::default());
        let rate = |count| Rate::per_second(count).unwrap();
        let clients = [(); 4].map(|()| server.another());
        let mut instances = Vec::from(clients.each_ref().map(|client| {
            let limiter = SharedRateLimiter::builder(client, "calls", rate(RATE), BURST);
            let limiter = limiter.fallback(Fallback::Local(rate(RATE / 4))).build(&rt);
            let (limiter, admitted) = (limiter.unwrap(), Arc::clone(&admitted));
            rt.spawn(async move {
                let callers = (0..3).map(|_| async {
                    loop {
                        limiter.acquire().await.unwrap();
                        admitted.fetch_add(1, Ordering::Relaxed);
                    }
                });
                futures_util::future::join_all(callers).await;
            })
        }));
        rt.sleep(ms(1_500)).await;
        match fault {
            Fault::KillOneInstance => drop(instances.pop()),
            Fault::PauseServer => clients.iter().for_each(|client| client.set(Condition::Silent)),
        }
        rt.sleep(ms(1_000)).await;
        clients.iter().for_each(|client| client.set(Condition::Well));
        rt.sleep(ms(1_500)).await;
        let ratio = f64::from(admitted.load(Ordering::Relaxed)) / f64::from(4 * RATE + BURST);
        assert!(expected.contains(&ratio), "{ratio}");
        drop(instances);
        rt.sleep(ms(100)).await;
    });
}

#[test]
fn the_rate_is_used_while_an_instance_is_killed() {
    check_utilization(Fault::KillOneInstance, 0.98..=1.0);
}

#[test]
fn the_rate_is_used_while_the_server_pauses() {
    check_utilization(Fault::PauseServer, 0.75..=1.07);
}
