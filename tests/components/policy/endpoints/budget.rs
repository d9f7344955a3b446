//! Failover and the retry budget.

use futures::future::join_all;
use mtaio::policy::{GaveUp, Hedge, Policy, PolicyError, Retry, RetryBudget};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{in_virtual_time, ms};

use super::{Calls, DOWN, Fault, Mode, Reply, Servers, UP};

fn budgeted(rt: &impl Runtime, budget: &RetryBudget) -> Calls {
    let retry =
        Retry::constant(ms(100)).max_attempts(4).budget(budget).any_error().build().unwrap();
    Policy::builder(rt).retry(retry).build().unwrap()
}

fn empty_budget() -> RetryBudget {
    RetryBudget::builder(0.001).build().unwrap()
}

fn is_out_of_budget(reply: &Reply) -> bool {
    matches!(reply, Err(PolicyError::Exhausted(error)) if error.reason == GaveUp::Budget)
}

in_virtual_time!(
    seeds = 5;
    all_calls_in_flight_survive_a_crash,
    the_budget_holds_once_all_endpoints_are_ejected,
);

async fn all_calls_in_flight_survive_a_crash<R: Runtime>(rt: R) {
    let budget = RetryBudget::builder(0.2).min_per_second(10).build().unwrap();
    let policy = budgeted(&rt, &budget);
    let hosts = Servers::new(&rt, &[UP, UP]).endpoints();
    let get = async |host: std::sync::Arc<usize>, _| {
        rt.sleep(ms(50)).await;
        if *host == 0 { Err(Fault::Down) } else { Ok(*host) }
    };

    let replies = join_all((0..500).map(|_| hosts.run(&policy, get))).await;
    assert_eq!(replies.iter().filter(|reply| reply.is_ok()).count(), 500);
    assert_eq!(budget.stats().granted, 0);
}

async fn the_budget_holds_once_all_endpoints_are_ejected<R: Runtime>(rt: R) {
    let policy = budgeted(&rt, &empty_budget());
    let servers = Servers::new(&rt, &[DOWN, DOWN]);
    let endpoints = servers.endpoints();

    for _ in 0..100 {
        assert!(is_out_of_budget(&servers.call(&endpoints, &policy).await));
    }
    assert_eq!(servers.asked().len(), 105, "only the calls before the ejections should move");

    servers.set(1, UP);
    rt.sleep(ms(5_000)).await;
    assert_eq!(servers.call(&endpoints, &policy).await, Ok(1));
}

#[test]
fn only_the_first_move_to_an_untried_endpoint_is_free() {
    for (modes, asked) in [(&[DOWN, DOWN, UP][..], &[0, 1][..]), (&[DOWN], &[0])] {
        Sim::run(0, |rt| async move {
            let (servers, policy) = (Servers::new(&rt, modes), budgeted(&rt, &empty_budget()));
            let endpoints = servers.endpoints();
            assert!(is_out_of_budget(&servers.call(&endpoints, &policy).await));
            assert_eq!(servers.asked(), asked);
        });
    }
}

#[test]
fn a_hedge_is_never_free() {
    Sim::run(0, |rt| async move {
        let (servers, budget) = (Servers::new(&rt, &[Mode::Up(500), UP]), empty_budget());
        let endpoints = servers.endpoints();
        let retry = Retry::builder().budget(&budget).any_error().build().unwrap();
        let hedge = Hedge::after(ms(20)).unwrap().budget(&budget);
        let policy = Policy::builder(&rt).retry(retry).hedge(hedge).build().unwrap();
        assert_eq!(servers.call(&endpoints, &policy).await, Ok(0));
        assert_eq!(servers.asked(), [0]);
    });
}
