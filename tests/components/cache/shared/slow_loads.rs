//! A layered cache's slow load, after a second load of its key has failed.

use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio_sim::Sim;
use mtaio_test::{Gate, ms};

type Layered = LayeredCache<u32, u64>;

fn instance(rt: &Sim, engine: &MemoryNode, is_notified: bool) -> Layered {
    let node = engine.client();
    let invalidations = node.invalidations(100).expect("valid capacity");
    let remote = DistributedCache::<u32, u64>::builder().namespace("mtaio").node("ada", node);
    let remote = remote.build(rt).expect("valid settings");

    let mut builder = LayeredCache::builder(&remote).local_ttl(ms(60_000));
    if is_notified {
        builder = builder.invalidations(invalidations);
    }
    builder.build().expect("valid settings")
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Nothing,
    Insert,
    Remove,
    Clear,
}

async fn check(rt: &Sim, change: Change, is_notified: bool, is_own: bool) {
    let engine = MemoryNode::new(rt, 1 << 20).expect("valid settings");
    let cache = instance(rt, &engine, is_notified);
    let other = instance(rt, &engine, is_notified);
    let gate = Gate::default();
    let slow = rt.spawn({
        let cache = cache.clone();
        let gate = gate.clone();
        let load = async move || {
            gate.passed().await;
            Ok::<_, &str>(Some(1))
        };
        async move { cache.get_or_load(&7, load).await.ok() }
    });
    rt.sleep(ms(1_000)).await;
    assert!(cache.get_or_load(&7, async || Err("busy")).await.is_err());

    let writer = if is_own { &cache } else { &other };
    let (is_done, expected) = match change {
        Change::Nothing => (true, Some(1)),
        Change::Insert => (writer.insert(&7, &2).await.is_ok(), Some(2)),
        Change::Remove => (writer.remove(&7).await.is_ok(), None),
        Change::Clear => (writer.clear().await.is_ok(), None),
    };
    assert!(is_done);
    rt.sleep(ms(1_000)).await;
    gate.open();
    assert_eq!(slow.await.expect("the task should finish"), Some(Some(1)));

    for reader in [cache, other] {
        let got = reader.get(&7).await.expect("`get` should succeed");
        assert_eq!(got, expected, "{change:?}, notified: {is_notified}, own: {is_own}");
    }
}

#[test]
fn a_slow_load_is_cached_unless_an_instance_has_changed_its_key() {
    for change in [Change::Nothing, Change::Insert, Change::Remove, Change::Clear] {
        for (is_notified, is_own) in [(false, false), (false, true), (true, false), (true, true)] {
            Sim::run(0, async |rt| check(&rt, change, is_notified, is_own).await);
        }
    }
}
