//! Failover and the retry budget.

use futures::future::join_all;
use mtaio::RuntimeExt;
use mtaio::policy::{GaveUp, Hedge, Policy, PolicyError, Retry, RetryBudget};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::{Calls, DOWN, Fault, Mode, Reply, Servers, UP};

fn budgeted(rt: &Sim, budget: &RetryBudget) -> Calls {
    let retry =
        Retry::constant(ms(100)).max_attempts(4).budget(budget).any_error().build().unwrap();
    Policy::builder(rt).retry(retry).build().unwrap().boxed()
}

fn empty_budget() -> RetryBudget {
    RetryBudget::builder(0.001).build().unwrap()
}

fn is_out_of_budget(reply: &Reply) -> bool {
    matches!(reply, Err(PolicyError::Exhausted(error)) if error.reason == GaveUp::Budget)
}

#[test]
fn with_free_failover_all_calls_in_flight_survive_a_crash() {
    for (is_free, survivors, charged) in [(false, 70, 70), (true, 300, 0)] {
        Sim::run(0, |rt| async move {
            let budget = RetryBudget::builder(0.2).min_per_second(10).build().unwrap();
            let (policy, hosts) = (budgeted(&rt, &budget), Servers::new(&rt, &[UP, UP]).builder());
            let hosts = if is_free { hosts.free_failover() } else { hosts }.build(&rt).unwrap();
            let get = async |host: std::sync::Arc<usize>, _| {
                rt.sleep(ms(50)).await;
                if *host == 0 { Err(Fault::Down) } else { Ok(*host) }
            };
            let replies = join_all((0..300).map(|_| hosts.run(&policy, get))).await;
            assert_eq!(replies.iter().filter(|reply| reply.is_ok()).count(), survivors);
            assert_eq!(budget.stats().granted, charged);
        });
    }
}

#[test]
fn only_the_first_move_to_an_untried_endpoint_is_free() {
    for (modes, asked) in [(&[DOWN, DOWN, UP][..], &[0, 1][..]), (&[DOWN], &[0])] {
        Sim::run(0, |rt| async move {
            let (servers, policy) = (Servers::new(&rt, modes), budgeted(&rt, &empty_budget()));
            let endpoints = servers.builder().free_failover().build(&rt).unwrap();
            assert!(is_out_of_budget(&servers.call(&endpoints, &policy).await));
            assert_eq!(servers.asked(), asked);
        });
    }
}

#[test]
fn a_hedge_is_never_free() {
    Sim::run(0, |rt| async move {
        let (servers, budget) = (Servers::new(&rt, &[Mode::Up(500), UP]), empty_budget());
        let endpoints = servers.builder().free_failover().build(&rt).unwrap();
        let retry = Retry::builder().budget(&budget).any_error().build().unwrap();
        let hedge = Hedge::after(ms(20)).unwrap().budget(&budget);
        let policy = Policy::builder(&rt).retry(retry).hedge(hedge).build().unwrap().boxed();
        assert_eq!(servers.call(&endpoints, &policy).await, Ok(0));
        assert_eq!(servers.asked(), [0]);
    });
}
