//! A lease passes to the next instance promptly and fairly.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::lease::Lease;
use mtaio::supervisor::Supervisor;
use mtaio::time::timeout;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_runtime::Runtime;
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::limit_client::{Client, Condition, explore};

fn lease(rt: &Sim, client: &Client) -> Lease {
    Lease::builder(&client.leases(), "work").build(rt).unwrap()
}

/// The job ignores the stop token. The stop may also arrive while the lease is being
/// acquired.
#[test]
fn the_lease_is_free_when_the_shutdown_returns() {
    for running in [0, 1, 2, 3, 100] {
        explore(|rt| async move {
            let (client, stop) = (Client::new(&rt), CancellationToken::new());
            let (tasks, leader) = (Supervisor::new(&rt, &stop), client.another());
            let job = async |_fence| pending::<Result<(), String>>().await;
            tasks.try_spawn("work", lease(&rt, &leader).leading(&stop, job));
            rt.sleep(ms(running)).await;
            assert!(tasks.shutdown(ms(running)).report().await.failed.is_empty());
            // The process exits.
            leader.set(Condition::Gone);
            let next = lease(&rt, &client).try_acquire().await.unwrap();
            next.expect("the lease should be released").release().await;
        });
    }
}

#[test]
fn a_shutdown_does_not_wait_long_for_a_silent_server() {
    Sim::run(0, |rt| async move {
        let (client, stop) = (Client::new(&rt), CancellationToken::new());
        let tasks = Supervisor::new(&rt, &stop);
        let leader =
            Lease::builder(&client.leases(), "work").timeout(Duration::from_mins(1)).build(&rt);
        let job = async |_fence| pending::<Result<(), String>>().await;
        tasks.try_spawn("work", leader.unwrap().leading(&stop, job));
        rt.sleep(ms(100)).await;
        client.set(Condition::Silent);
        let began = rt.now();
        assert!(tasks.shutdown(Duration::ZERO).report().await.failed.is_empty());
        assert_eq!(rt.now() - began, Duration::from_secs(2));
        rt.sleep(Duration::from_mins(1)).await;
    });
}

#[test]
fn instances_that_run_in_a_loop_take_turns() {
    explore(|rt| async move {
        let (client, turns) = (Client::new(&rt), Arc::<Mutex<Vec<usize>>>::default());
        let instances = [0, 1, 2].map(|who| {
            let (lease, clock, turns) =
                (lease(&rt, &client.another()), rt.clone(), Arc::clone(&turns));
            rt.spawn(async move {
                for _ in 0..4 {
                    lease.run(|_fence| clock.sleep(ms(300))).await.unwrap();
                    turns.lock().unwrap().push(who);
                }
            })
        });
        for instance in instances {
            instance.await.unwrap();
        }
        let turns = turns.lock().unwrap();
        assert!(turns.iter().zip(&turns[3..]).all(|(one, next)| one == next), "{turns:?}");
    });
}

#[test]
fn a_waiter_that_is_gone_does_not_block_the_others() {
    for (crashes, limit) in [(false, ms(50)), (true, ms(2_000))] {
        explore(|rt| async move {
            let client = Client::new(&rt);
            let (holder, waiter) = (lease(&rt, &client), client.another());
            let held = holder.acquire().await.unwrap();
            let waiting = lease(&rt, &waiter);
            assert!(!matches!(timeout(&rt, ms(5_000), waiting.acquire()).await, Ok(Ok(_))));
            if crashes {
                waiter.set(Condition::Gone);
            }
            rt.sleep(ms(20)).await;
            held.release().await;
            let began = rt.now();
            holder.acquire().await.unwrap().release().await;
            assert!(rt.now() - began < limit, "{:?}", rt.now() - began);
        });
    }
}
