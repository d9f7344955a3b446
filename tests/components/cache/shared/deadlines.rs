//! A caller's deadline ends only its own wait, not the work that others wait for.

use std::assert_matches;

use mtaio::cache::{DistributedError, LayeredCache, LayeredError, Link, NodeFaults};
use mtaio::time::{Elapsed, sleep};
use mtaio::{Ambient, Retryable, Runtime, RuntimeExt};
use mtaio_test::{Gate, LONG, in_virtual_time, ms};

use crate::cache::shared::{alone, over, three};

in_virtual_time!(
    seeds = 10;
    a_write_reaches_the_slow_node_after_its_callers_deadline,
    a_write_ends_at_its_callers_deadline,
    a_shared_load_outlives_its_first_caller,
);

async fn a_write_reaches_the_slow_node_after_its_callers_deadline<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let slow = NodeFaults::new().latency(ms(200), ms(200));
    nodes[2].set_faults(slow).expect("valid settings");
    let cache = over(&nodes, 3).node_timeout(LONG).build(&rt);
    let cache = cache.expect("valid settings");
    let deadline = Ambient::current().with_deadline(rt.now() + ms(100));
    deadline.attach(cache.insert(&1, &10)).await.expect("two nodes should be a quorum");
    cache.settled().await;
    assert_eq!(alone(&rt, &nodes, 2).get(&1).await.ok(), Some(Some(10)));
    assert_eq!(cache.stats().writes_missed, 0);
}

async fn a_write_ends_at_its_callers_deadline<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    nodes[0].set_link(Link::Silent);
    nodes[1].set_link(Link::Silent);
    let cache = over(&nodes, 3).node_timeout(LONG).build(&rt);
    let cache = cache.expect("valid settings");
    let begun = rt.now();
    let deadline = Ambient::current().with_deadline(begun + ms(100));
    let late =
        deadline.attach(cache.insert(&1, &10)).await.expect_err("one node should not be a quorum");
    assert!(rt.now() - begun >= ms(100) && rt.now() - begun < LONG);
    assert!(!late.is_retryable(), "a missed deadline should not be retryable: {late}");
    let DistributedError::Quorum(late) = late else { panic!("{late}") };
    assert_eq!((late.done(), late.failures().len()), (1, 2));
    // A caller's deadline doesn't count as a node failure.
    assert!(cache.node_stats().iter().all(|node| node.breaker.failures == 0));
    cache.settled().await;
}

async fn a_shared_load_outlives_its_first_caller<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let remote = over(&nodes, 1).build(&rt).expect("valid settings");
    let cache =
        LayeredCache::builder(&remote).local_ttl(ms(60_000)).build().expect("valid settings");
    let begun = Gate::default();
    let first = Ambient::current().with_deadline(rt.now() + ms(20)).enter(|| {
        let (rt, cache, begun) = (rt.clone(), cache.clone(), begun.clone());
        rt.clone().spawn(async move {
            let load = || async {
                begun.open();
                sleep(&rt, LONG).await.map(|()| Some(1))
            };
            cache.get_or_load(&1, load).await
        })
    });
    begun.passed().await;
    let second = cache.get_or_load(&1, || async { Ok::<_, Elapsed>(Some(2)) }).await;
    assert_eq!(second.expect("the load should succeed"), Some(2));
    assert_matches!(first.await.expect("the task should finish"), Err(LayeredError::Elapsed(_)));
    assert_eq!(remote.get(&1).await.ok(), Some(Some(2)));
}
