//! Two hosts that compete for a lease in a simulated Redis. Each request has a random id.

use std::future::pending;

use mtaio::lease::Lease;
use mtaio::{DynNetwork, RuntimeExt};
use mtaio_redis::RedisNode;
use mtaio_sim::net::Link;
use mtaio_sim::redis::Redis;

use super::world::{Table, World, ms, secs};

mistakes! {
    both_hosts_send_the_invoices_in_turn: Panicked after "the invoices should be sent once";
    a_stalled_holder_writes_without_its_fence: Panicked after "should write last" in "stalls";
    a_takeover_is_expected_before_the_ttl: Panicked after "should have taken over" in "crashes";
}

fn start_redis(w: &World) {
    w.net.set_all_links(Link::new().latency(ms(1)).jitter(ms(2)));
    Redis::new(&w.sim).listen(&w.net.host("redis"), 6379).unwrap();
}

fn lease(host: &DynNetwork) -> Lease {
    let node = RedisNode::builder("redis://redis".parse().unwrap()).connect(host).unwrap();
    Lease::builder(&node, "invoices").build(host).unwrap()
}

/// Without their random bits, the requests would have one id, and both hosts would hold the lease.
async fn both_hosts_send_the_invoices_in_turn(w: World) {
    start_redis(&w);
    let sent = Table::default();
    let instances = ["a", "b"].map(|name| {
        let host = w.host(name);
        let sent = sent.clone();
        host.clone().spawn_named("billing", async move {
            let send = async |_fence| {
                if !(w.is_fixed && sent.contains("March")) {
                    host.sleep(secs(1)).await;
                    sent.insert("March");
                }
            };
            lease(&host).run(send).await.unwrap();
        })
    });

    for instance in instances {
        instance.await.unwrap();
    }
    assert_eq!(sent.len(), 1, "the invoices should be sent once");
}

async fn a_stalled_holder_writes_without_its_fence(w: World) {
    start_redis(&w);
    let fences = Table::default();
    let start = |name| {
        let host = w.host(name);
        let fences = fences.clone();
        host.clone().spawn_named("billing", async move {
            let held = lease(&host).acquire().await.unwrap();
            host.sleep(secs(2)).await;
            let is_newer = |row: &String| row.parse::<u64>().unwrap() > held.fence();
            if !(w.is_fixed && fences.rows().iter().any(is_newer)) {
                fences.insert(held.fence());
            }
            held.fence()
        })
    };

    let first = start("a");
    w.rt.sleep(secs(1)).await;
    w.net.host("a").stall(secs(20));
    let newest = start("b").await.unwrap().to_string();
    first.await.unwrap();
    assert_eq!(fences.rows().last(), Some(&newest), "the newest holder should write last");
}

async fn a_takeover_is_expected_before_the_ttl(w: World) {
    start_redis(&w);
    let leaders = Table::default();
    for name in ["a", "b"] {
        let host = w.host(name);
        let leaders = leaders.clone();
        let lead = async move |_fence| {
            leaders.insert(name);
            pending::<()>().await;
        };
        host.clone().spawn_named("leader", async move { lease(&host).run(lead).await }).detach();
    }

    w.rt.sleep(secs(1)).await;
    w.net.host(&leaders.rows()[0]).crash();
    w.rt.sleep(if w.is_fixed { secs(12) } else { secs(2) }).await;
    assert_eq!(leaders.len(), 2, "the other host should have taken over");
}
