//! Nodes and leases on the live page.

use std::time::Duration;

use mtaio::cache::CacheNode;
use mtaio::lease::Lease;
use mtaio::monitor::{Page, Registry};
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::limit_client::{Client, Condition};
use super::peer::{Mood, Peer};

#[test]
fn a_dead_node_needs_attention_until_it_answers_again() {
    Sim::run(0, async |rt| {
        let peer = Peer::new(&rt);
        let node = peer.build(peer.builder().timeout(ms(300)).connect_timeout(ms(200)));
        let registry = Registry::new();
        let watched = node.clone();
        registry.watch("sessions", move || watched.stats()).unwrap();
        let page = Page::new(&rt, "shop", &registry);
        let problems = || page.problems().iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(problems(), [""; 0], "an unused node should report no problem");
        node.ping().await.unwrap();
        assert_eq!(problems(), [""; 0]);

        peer.set_mood(Mood::Stuck);
        assert!(node.ping().await.is_err());
        assert_eq!(problems(), ["sessions doesn't answer: 1"]);

        peer.set_mood(Mood::Well);
        node.ping().await.unwrap();
        rt.sleep(Duration::from_secs(61)).await;
        assert_eq!(problems(), [""; 0]);
    });
}

#[test]
fn a_task_that_may_not_ask_for_its_lease_needs_attention() {
    Sim::run(0, async |rt| {
        let client = Client::new(&rt);
        let lease = Lease::builder(&client.leases(), "invoices").build(&rt).unwrap();
        let (registry, watched) = (Registry::new(), lease.clone());
        registry.watch("invoices", move || watched.stats()).unwrap();
        let page = Page::new(&rt, "shop", &registry);
        let problems = || page.problems().iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(problems(), [""; 0], "an unused lease should report no problem");

        client.set(Condition::Refused);
        let job = async |_fence| Ok::<_, std::io::Error>(());
        let leading = rt.spawn(lease.leading(&CancellationToken::new(), job)());
        rt.sleep(Duration::from_secs(5)).await;
        assert_eq!(problems(), ["invoices can't use its server"]);

        client.set(Condition::Well);
        leading.await.unwrap().unwrap();
        assert_eq!(problems(), [""; 0]);
    });
}
