//! Service bugs that only appear with several connections.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::net::Connection;

use super::{FAST, World, check, echo, exchange, hear, say, store};
use crate::guarantees::common::ms;

planted! {
    reconnects_without_pause: FAST,
    an_order_is_repeated_after_a_reset: FAST.resets(0.1),
    a_pooled_connection_is_stale: FAST,
    a_subscription_is_lost_with_its_connection: FAST.resets(0.2),
    a_near_cache_misses_changes_while_disconnected: FAST.resets(0.2),
    an_answer_is_sent_before_the_data_is_stored: FAST,
    a_write_is_taken_for_a_delivery: FAST.resets(0.1),
    a_late_write_replaces_a_newer_one: FAST.jitter(ms(50)),
    a_failed_connect_keeps_its_permit: FAST.refused_connects(0.1),
    two_leaders_during_a_partition: FAST,
}

async fn reconnects_without_pause(w: World) {
    let (server, _host) = (w.clone(), w.net.host("server"));
    let starting = w.rt.spawn(async move {
        server.rt.sleep(Duration::from_secs(1)).await;
        server.serve(echo);
    });
    let mut attempts = 0;
    while w.connect().await.is_err() {
        attempts += 1;
        w.rt.sleep(ms(if w.broken { 0 } else { 1 << attempts })).await;
    }
    starting.await.unwrap();
    assert!(attempts < 20, "{attempts} attempts");
}

async fn an_order_is_repeated_after_a_reset(w: World) {
    w.serve(|w, mut connection| async move {
        if w.broken {
            let number = hear(&mut connection).await?;
            w.disk().push(number);
            return say(&mut connection, number).await;
        }
        store(w, connection).await
    });
    for order in 0..5 {
        while w.ask(order).await.is_err() {}
    }
    assert_eq!(*w.disk(), [0, 1, 2, 3, 4]);
}

async fn a_pooled_connection_is_stale(w: World) {
    w.serve(echo);
    let mut connection = w.connect().await.unwrap();
    for number in 0..5 {
        if w.rt.buggify(0.05) {
            w.restart(echo);
        }
        let mut answer = exchange(&mut connection, number).await;
        if answer.is_err() && !w.broken {
            connection = w.connect().await.unwrap();
            answer = exchange(&mut connection, number).await;
        }
        assert_eq!(answer.unwrap(), number);
    }
}

async fn a_subscription_is_lost_with_its_connection(w: World) {
    w.serve(|w, mut connection| async move {
        let _subscribed = hear(&mut connection).await?;
        loop {
            w.rt.sleep(ms(5)).await;
            let now = w.millis();
            say(&mut connection, now).await?;
        }
    });
    let mut connection = w.connect().await.unwrap();
    let mut subscribed = say(&mut connection, 1).await;
    for _ in 0..20 {
        if subscribed.is_err() || hear(&mut connection).await.is_err() {
            connection = w.connect().await.unwrap();
            subscribed = if w.broken { Ok(()) } else { say(&mut connection, 1).await };
        }
    }
}

async fn a_near_cache_misses_changes_while_disconnected(w: World) {
    w.disk().push(0);
    // Reports each change to the client.
    w.serve(|w, mut connection| async move {
        let mut known = w.disk().len();
        loop {
            w.rt.sleep(ms(1)).await;
            let changes = w.disk().split_off(known);
            w.disk().extend(&changes);
            known += changes.len();
            for change in changes {
                say(&mut connection, change).await?;
            }
        }
    });
    let near = Arc::new(Mutex::new(Some(0)));
    let following = w.rt.spawn({
        let (w, near) = (w.clone(), Arc::clone(&near));
        async move {
            loop {
                let mut connection = w.connect().await.unwrap();
                if !w.broken {
                    *near.lock().unwrap() = None;
                }
                while let Ok(changed) = hear(&mut connection).await {
                    *near.lock().unwrap() = Some(changed);
                }
            }
        }
    });
    for number in 1..10 {
        w.rt.sleep(ms(w.rt.entropy() % 10)).await;
        w.disk().push(number);
    }
    w.rt.sleep(ms(100)).await;
    drop(following);
    let read = near.lock().unwrap().unwrap_or(*w.disk().last().unwrap());
    assert_eq!(read, 9, "the near cache has an old value");
}

async fn an_answer_is_sent_before_the_data_is_stored(w: World) {
    async fn serve(w: World, mut connection: Connection) -> io::Result<()> {
        if !w.broken {
            return store(w, connection).await;
        }
        loop {
            let number = hear(&mut connection).await?;
            say(&mut connection, number).await?;
            w.rt.sleep(ms(1)).await;
            w.disk().push(number);
        }
    }
    w.serve(serve);
    let crashing = w.rt.spawn({
        let w = w.clone();
        async move {
            w.rt.sleep(ms(w.rt.entropy() % 30)).await;
            w.restart(serve);
        }
    });
    let mut answered = Vec::new();
    for number in 0..8 {
        answered.extend(w.ask(number).await.ok());
    }
    crashing.await.unwrap();
    w.rt.sleep(ms(10)).await;
    assert!(answered.iter().all(|number| w.disk().contains(number)), "{answered:?}");
}

async fn a_write_is_taken_for_a_delivery(w: World) {
    w.serve(store);
    for number in 0..5 {
        if w.broken {
            say(&mut w.connect().await.unwrap(), number).await.unwrap();
        } else {
            while w.ask(number).await.is_err() {}
        }
    }
    w.rt.sleep(ms(100)).await;
    assert_eq!(w.disk().len(), 5);
}

async fn a_late_write_replaces_a_newer_one(w: World) {
    w.serve(|w, mut connection| async move {
        let version = hear(&mut connection).await?;
        let latest = w.disk().last().copied().unwrap_or(0);
        if w.broken || version > latest {
            w.disk().push(version);
        }
        say(&mut connection, version).await
    });
    for version in 1..4 {
        let mut connection = w.connect().await.unwrap();
        let _ = w.within(20, exchange(&mut connection, version)).await;
    }
    w.rt.sleep(ms(200)).await;
    assert_eq!(w.disk().last(), Some(&3));
}

async fn a_failed_connect_keeps_its_permit(w: World) {
    w.serve(echo);
    let mut permits = 3;
    for _ in 0..20 {
        assert!(permits > 0, "no permit is left");
        permits -= 1;
        if w.connect().await.is_ok() || !w.broken {
            permits += 1;
        }
    }
}

async fn two_leaders_during_a_partition(w: World) {
    // Grants a lease of 50 ms. The disk has its owner and its end.
    w.serve(|w, mut connection| async move {
        let (node, now) = (hear(&mut connection).await?, w.millis());
        let is_free = match w.disk()[..] {
            [owner, end] => owner == node || end <= now,
            _ => true,
        };
        if is_free {
            *w.disk() = vec![node, now + 50];
        }
        say(&mut connection, u64::from(is_free)).await
    });
    // Until when each node believes that it is the leader.
    let leads = Arc::new(Mutex::new([0, 0]));
    let nodes = ["a", "b"].into_iter().enumerate().map(|(node, name)| {
        let (w, leads) = (w.clone(), Arc::clone(&leads));
        w.rt.clone().spawn(async move {
            for _ in 0..20 {
                let asked = w.millis();
                let asking = async {
                    let mut connection = w.net.host(name).connect("server:1").await?;
                    exchange(&mut connection, node as u64).await
                };
                match w.within(20, asking).await {
                    Ok(0) => leads.lock().unwrap()[node] = 0,
                    Ok(_) => {
                        let mut leads = leads.lock().unwrap();
                        leads[node] = if w.broken { u64::MAX } else { asked + 50 };
                        assert!(leads[1 - node] <= w.millis(), "two nodes lead");
                    }
                    Err(_) => {}
                }
                w.rt.sleep(ms(10)).await;
            }
            leads.lock().unwrap()[node] = 0;
        })
    });
    let nodes: Vec<_> = nodes.collect();
    w.rt.sleep(ms(w.rt.entropy() % 50)).await;
    w.net.partition(["a"], ["server"]);
    w.rt.sleep(ms(w.rt.entropy() % 100)).await;
    w.net.heal();
    for node in nodes {
        node.await.unwrap();
    }
}
