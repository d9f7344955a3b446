//! Retries with jitter.

use std::future::pending;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::ensure;
use mtaio::policy::{Policy, Retry};
use mtaio::{Runtime, RuntimeExt};

use super::world::{Table, World, secs};

mistakes! {
    a_test_does_not_wait_for_an_unlimited_retry: Panicked after "the order should be saved";
    a_retry_repeats_a_payment: Panicked after "each order should be paid once";
    three_attempts_end_before_the_outage: Panicked after "the call should succeed";
    an_attempt_that_hangs_has_no_timeout: Deadlock in "checkout";
    a_static_numbers_the_orders: Nondeterminism after "should be on the first page";
}

/// Without jitter's random bits, this retry would never wait, and the outage would never end.
async fn a_test_does_not_wait_for_an_unlimited_retry(w: World) {
    let orders = Table::default();
    let saving = w.rt.spawn_named("saving", {
        let w = w.clone();
        let orders = orders.clone();
        async move {
            let retry = Retry::builder().unlimited_attempts().any_error().build().unwrap();
            let save = |_| async {
                ensure!(w.elapsed() >= secs(30), "the database is down");
                Ok(())
            };
            retry.run(&w.rt, save).await.unwrap();
            orders.insert("tea");
        }
    });

    if w.is_fixed {
        saving.await.unwrap();
    } else {
        w.rt.sleep(secs(31)).await;
    }
    assert!(orders.contains("tea"), "the order should be saved");
}

async fn a_retry_repeats_a_payment(w: World) {
    let payments = Table::default();
    let retry = Retry::builder().unlimited_attempts().any_error().build().unwrap();
    for _order in 0..3 {
        let order_key = w.rt.entropy();
        let pay = |_| async {
            let key = if w.is_fixed { order_key } else { w.rt.entropy() };
            if !payments.contains(key) {
                payments.insert(key);
            }
            ensure!(!w.sim.buggify(0.2), "the reply was lost");
            Ok(())
        };
        retry.run(&w.rt, pay).await.unwrap();
    }
    assert_eq!(payments.len(), 3, "each order should be paid once");
}

async fn three_attempts_end_before_the_outage(w: World) {
    let retry = if w.is_fixed { Retry::builder().unlimited_attempts() } else { Retry::builder() };
    let policy = Policy::builder(&w.rt).retry(retry.any_error().build().unwrap()).build().unwrap();
    let call = |_| async {
        ensure!(w.elapsed() >= secs(2), "the server is restarting");
        Ok(())
    };
    assert!(policy.run(call).await.is_ok(), "the call should succeed");
}

async fn an_attempt_that_hangs_has_no_timeout(w: World) {
    let checkout = w.rt.clone().spawn_named("checkout", async move {
        let retry = Retry::builder().unlimited_attempts().any_error().build().unwrap();
        let policy = Policy::builder(&w.rt).retry(retry);
        let call = |_| async {
            w.query().await;
            if w.sim.buggify(0.3) {
                pending::<()>().await;
            }
            anyhow::Ok(())
        };
        if w.is_fixed {
            policy.timeout(secs(5)).build().unwrap().run(call).await.unwrap();
        } else {
            policy.build().unwrap().run(call).await.unwrap();
        }
    });
    checkout.await.unwrap();
}

/// Only the first run gets the number 0. It passes, and the second run of its seed fails.
async fn a_static_numbers_the_orders(w: World) {
    static NEXT_ORDER: AtomicU64 = AtomicU64::new(0);

    let own_counter = AtomicU64::new(0);
    let next_order = if w.is_fixed { &own_counter } else { &NEXT_ORDER };
    let order = next_order.fetch_add(1, Ordering::Relaxed);
    w.query().await;
    assert!(order < 1, "order {order} should be on the first page");
}
