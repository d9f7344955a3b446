//! A health check that reads `problems()`, on an instance that gets no traffic while it fails.

use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, FaultNode, Link, MemoryNode, NodeFaults};
use mtaio::monitor::{Page, Registry};
use mtaio::time::Deadline;
use mtaio_sim::Sim;

const SECOND: Duration = Duration::from_secs(1);

struct Instance {
    cache: DistributedCache<u32, u32>,
    node: FaultNode<MemoryNode>,
    page: Page,
}

impl Instance {
    fn new(rt: &Sim, replicas: usize) -> Self {
        let memory = || MemoryNode::new(rt, 1 << 20).unwrap();
        let node = FaultNode::new(rt, memory(), NodeFaults::new()).unwrap();
        let mut cache = DistributedCache::builder()
            .namespace("mtaio")
            .node("0", node.clone())
            .replication(replicas);
        for number in 1..replicas {
            cache = cache.node(number.to_string(), memory());
        }
        let cache = cache.build(rt).unwrap();

        let registry = Registry::new();
        let watched = cache.clone();
        registry.watch("sessions", move || watched.clone()).unwrap();
        Self { cache, node, page: Page::new(rt, "shop", &registry) }
    }

    /// Cuts the node off, and reads with a deadline until its breaker opens.
    async fn lose_node(&self, rt: &Sim, link: Link) {
        self.node.set_link(link);
        let is_closed = |_: &u32| !self.cache.node_stats()[0].breaker.is_rejecting;
        for key in (0..).take_while(is_closed) {
            _ = Deadline::after(rt, SECOND * 3).run(rt, self.cache.get(&key)).await;
            rt.sleep(SECOND / 10).await;
        }
    }

    fn lists_node(&self) -> bool {
        self.page.problems().iter().any(|problem| problem.to_string().ends_with("doesn't answer"))
    }
}

#[test]
fn an_idle_instance_is_healthy_soon_after_each_return_of_its_node() {
    for seed in 0..10 {
        Sim::run(seed, async |rt| {
            let instance = Instance::new(&rt, 3);
            for link in [Link::Down, Link::Silent, Link::Down] {
                instance.lose_node(&rt, link).await;
                for _ in 0..10 {
                    rt.sleep(SECOND).await;
                    assert!(instance.lists_node(), "{link:?}: a dead node should stay listed");
                }

                instance.node.set_link(Link::Up);
                rt.sleep(SECOND * 3).await;
                let problems = instance.page.problems();
                assert!(problems.is_empty(), "{link:?}: {problems:?}");
            }
        });
    }
}

#[test]
fn a_failed_probe_does_not_make_the_next_call_fail() {
    Sim::run(0, async |rt| {
        let instance = Instance::new(&rt, 1);
        instance.lose_node(&rt, Link::Down).await;
        rt.sleep(SECOND * 10).await;

        instance.node.set_link(Link::Up);
        instance.cache.insert(&1, &1).await.unwrap();
        assert_eq!(instance.cache.node_stats()[0].breaker.opened, 1);
    });
}

#[test]
fn probes_end_after_a_minute_or_with_their_cache() {
    for (is_dropped, expected) in [(false, 55..=60), (true, 0..=0)] {
        Sim::run(0, async |rt| {
            let instance = Instance::new(&rt, 1);
            instance.lose_node(&rt, Link::Down).await;
            let node = instance.node.clone();
            let before = node.stats().calls;

            let _kept = (!is_dropped).then_some(instance);
            rt.sleep(SECOND * 600).await;
            let probes = node.stats().calls - before;
            assert!(expected.contains(&probes), "got {probes} probes, expected {expected:?}");
        });
    }
}

#[test]
fn a_node_is_not_probed_until_its_health_is_read() {
    Sim::run(0, async |rt| {
        let memory = MemoryNode::new(&rt, 1 << 20).unwrap();
        let node = FaultNode::new(&rt, memory, NodeFaults::new()).unwrap();
        let cache =
            DistributedCache::<u32, u32>::builder().namespace("mtaio").node("0", node.clone());
        let cache = cache.build(&rt).unwrap();
        node.set_link(Link::Down);
        for key in 0..10 {
            cache.get(&key).await.unwrap_err();
        }

        let before = node.stats().calls;
        rt.sleep(SECOND * 10).await;
        assert_eq!(node.stats().calls, before);

        node.set_link(Link::Up);
        assert_eq!(cache.node_stats()[0].breaker.opened, 1);
        rt.sleep(SECOND * 10).await;
        assert_eq!(node.stats().calls, before + 1);
    });
}
