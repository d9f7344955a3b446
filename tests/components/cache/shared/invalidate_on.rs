//! Events that remove keys from both layers of a `LayeredCache`.

use std::sync::Arc;

use mtaio::cache::{DistributedCache, Invalidate, LayeredCache, NodeFaults, TtlCache};
use mtaio::{EventEmitter, Runtime};
use mtaio_test::{LONG, in_virtual_time, ms, on_every_runtime, poll_once};

use crate::cache::shared::{Node, over, three};

on_every_runtime!(
    seeds = 10;
    an_event_removes_its_keys_from_both_layers,
    the_listener_ends_with_its_cache,
);

in_virtual_time!(
    seeds = 10;
    a_removal_that_fails_is_reported_and_replayed,
    a_cancelled_emit_invalidates_every_cache,
    a_concurrent_handler_never_reads_the_old_value,
);

type Change = Invalidate<u32>;

/// Returns a cache with the keys 1 and 2, which the event `change` invalidates, and its shared layer.
async fn filled<R: Runtime>(
    rt: &R,
    nodes: &[Node],
    emitter: &EventEmitter,
) -> (LayeredCache<u32, u64>, DistributedCache<u32, u64>) {
    let remote = over(nodes, 1).build(rt).expect("valid settings");
    let cache = LayeredCache::builder(&remote).local_ttl(LONG).build().expect("valid settings");
    cache.invalidate_on(emitter.named::<Change>("change"), Change::clone);
    for key in [1, 2] {
        cache.insert(&key, &10).await.expect("`insert` should succeed");
    }
    (cache, remote)
}

async fn an_event_removes_its_keys_from_both_layers<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let (cache, remote) = filled(&rt, &three(&rt, ms(1)), &emitter).await;

    let steps = [
        (Change::Nothing, [Some(10), Some(10)]),
        (Change::Keys(vec![1]), [None, Some(10)]),
        (Change::All, [None, None]),
    ];
    for (change, values) in steps {
        assert!(emitter.emit_named("change", change).await.is_ok());
        for (key, value) in [(1, values[0]), (2, values[1])] {
            assert_eq!(remote.get(&key).await.ok(), Some(value));
            assert_eq!(cache.get(&key).await.ok(), Some(value));
        }
    }
}

async fn the_listener_ends_with_its_cache<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let (cache, remote) = filled(&rt, &three(&rt, ms(0)), &emitter).await;
    drop(cache);

    assert_eq!(emitter.stats().listeners, 0);
    assert!(emitter.emit_named("change", Change::All).await.is_ok());
    assert_eq!(remote.get(&1).await.ok(), Some(Some(10)));
}

async fn a_removal_that_fails_is_reported_and_replayed<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let nodes = three(&rt, ms(0));
    let (cache, remote) = filled(&rt, &nodes, &emitter).await;
    let set_faults = |faults: NodeFaults| {
        for node in &nodes {
            node.set_faults(faults).expect("valid faults");
        }
    };

    set_faults(NodeFaults::new().errors(1.0));
    assert_eq!(emitter.emit_named("change", Change::Keys(vec![1])).await.failed(), 1);

    set_faults(NodeFaults::new());
    cache.replayed().await.expect("the removal should be replayed");
    assert_eq!(remote.get(&1).await.ok(), Some(None));
}

async fn a_cancelled_emit_invalidates_every_cache<R: Runtime>(rt: R) {
    for emitter in [EventEmitter::new(), EventEmitter::builder().concurrent().build()] {
        let first = filled(&rt, &three(&rt, ms(10)), &emitter).await;
        let second = filled(&rt, &three(&rt, ms(10)), &emitter).await;
        let local = Arc::new(TtlCache::builder(10).build(&rt).expect("valid settings"));
        local.invalidate_on(emitter.named::<Change>("change"), Change::clone);
        local.insert(1, 10);

        let mut emit = Box::pin(emitter.emit_named("change", Change::Keys(vec![1])));
        assert!(poll_once(&mut emit).await.is_pending());
        drop(emit);

        assert_eq!(local.get(&1), None);
        for (cache, remote) in [first, second] {
            cache.replayed().await.expect("the removal should be replayed");
            assert_eq!(remote.get(&1).await.ok(), Some(None));
            assert_eq!(cache.get(&1).await.ok(), Some(None));
            assert_eq!(cache.get(&2).await.ok(), Some(Some(10)));
        }
    }
}

async fn a_concurrent_handler_never_reads_the_old_value<R: Runtime>(rt: R) {
    let emitter = EventEmitter::builder().concurrent().build();
    let (cache, _) = filled(&rt, &three(&rt, ms(10)), &emitter).await;
    cache.invalidate_on(emitter.named::<Change>("filtered").filter(|_| true), Change::clone);

    for name in ["change", "filtered"] {
        let reader = cache.clone();
        let read = async move |_: &Change| assert_eq!(reader.get(&1).await.ok(), Some(None));
        emitter.named::<Change>(name).on(read);

        for _ in 0..10 {
            cache.insert(&1, &10).await.expect("`insert` should succeed");
            assert!(emitter.emit_named(name, Change::Keys(vec![1])).await.is_ok());
        }
    }
}
