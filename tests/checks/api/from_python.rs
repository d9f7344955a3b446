//! The migration page for Python users: names and priority order.

#![allow(clippy::expect_used, reason = "a test may fail")]

use std::cmp::Reverse;
use std::sync::{Arc, Mutex};

use mtaio::cache::Invalidate;
use mtaio::event::{Event, Priority};
use mtaio::queue::{LifoQueue, PriorityQueue};
use mtaio::{ConfigError, EventEmitter, Runtime, TtlCache};
use mtaio_test::on_every_runtime;

const PAGE: &str = include_str!("../../../docs/start/from_python.md");

/// What the modules of mtaio 0.1 for Python export.
const NAMES: &str = "
    TaskExecutor AsyncQueue Latch PriorityQueue LIFOQueue
    TTLCache TTLLRUCache TTLLFUCache TTLFIFOCache DistributedCache CacheNode CacheClient
    EventEmitter Event EventListener EventPriority Channel Subscriber Publisher Message
    Observable Observer Change Pipeline Stage BatchStage FilterStage MapStage Stream Operator
    async_adapter async_iterator async_context_adapter CallbackAdapter
    with_timeout with_retry with_rate_limit with_circuit_breaker with_fallback with_cache
    with_bulk_operations with_profiling with_logging
    RateLimiter ConcurrencyLimiter ResourceLimiter TokenBucket
    TimeoutManager TimeoutContext TimeoutGroup TimeoutScheduler
    ResourceMonitor SystemStats CPUStats MemoryStats IOStats
    Profiler Profile ProfileTrace ProfileMetrics
    MTAIOError protocols logging optimization";

#[test]
fn the_page_has_every_name() {
    let (_, names) = PAGE.split_once("\n## Names\n").expect("the page should have a Names section");
    let missing: Vec<_> =
        NAMES.split_whitespace().filter(|name| !names.contains(&format!("`{name}`"))).collect();
    assert!(missing.is_empty(), "docs/start/from_python.md: missing: {missing:?}");
}

on_every_runtime!(seeds = 3;
    priorities_have_the_order_that_the_page_names,
    the_cache_invalidator_of_the_guide_can_be_ported,
);

async fn priorities_have_the_order_that_the_page_names<R: Runtime>(_rt: R) {
    let queue = PriorityQueue::unbounded();
    for number in [2, 1, 3] {
        queue.put(Reverse(number), number).await.expect("`put` should succeed");
    }
    for number in 1..=3 {
        assert_eq!(
            queue.get().await,
            Ok((Reverse(number), number)),
            "the order should match Python's"
        );
    }
    let stack = LifoQueue::unbounded();
    stack.put("first").await.expect("`put` should succeed");
    stack.put("second").await.expect("`put` should succeed");
    assert_eq!(stack.get().await, Ok("second"));

    let called = Arc::new(Mutex::new(Vec::new()));
    let emitter = EventEmitter::new();
    for priority in [Priority::NORMAL, Priority::LOW, Priority::HIGH] {
        let called = Arc::clone(&called);
        emitter.named::<u8>("event").on_with(priority, async move |_: &u8| {
            called.lock().expect("the lock should not be poisoned").push(priority);
        });
    }
    emitter.emit_named("event", 1_u8).await;
    let called = called.lock().expect("the lock should not be poisoned").clone();
    assert_eq!(called, [Priority::HIGH, Priority::NORMAL, Priority::LOW]);
}

/// The event that the guide's `CacheInvalidator` sends to others.
struct DataUpdated {
    affected_keys: Vec<String>,
    clear_all: bool,
}

impl Event for DataUpdated {
    const NAME: &'static str = "data_updated";
}

struct CacheInvalidator {
    cache: Arc<TtlCache<String, String>>,
    emitter: EventEmitter,
}

impl CacheInvalidator {
    fn new(rt: &impl Runtime) -> Result<Self, ConfigError> {
        let cache = Arc::new(TtlCache::builder(1_000).ttl_jitter(0.1).build(rt)?);
        let emitter = EventEmitter::new();
        cache.invalidate_on(&emitter, |event: &DataUpdated| {
            if event.clear_all { Invalidate::All } else { Invalidate::keys(&event.affected_keys) }
        });
        Ok(Self { cache, emitter })
    }

    async fn update_data(&self, key: &str, value: &str) {
        self.cache.insert(key.to_owned(), value.to_owned());
        self.emitter
            .emit(DataUpdated { affected_keys: vec![key.to_owned()], clear_all: false })
            .await;
    }
}

async fn the_cache_invalidator_of_the_guide_can_be_ported<R: Runtime>(rt: R) {
    let service = CacheInvalidator::new(&rt).expect("valid settings");
    for key in ["a", "b", "c"] {
        service.cache.insert(key.to_owned(), "old".to_owned());
    }
    // As in Python, the event removes the value that was just written, too: the next reader loads it.
    service.update_data("a", "new").await;
    assert_eq!(service.cache.get("a"), None);
    assert_eq!(service.cache.get("b").as_deref(), Some("old"));
    service.emitter.emit(DataUpdated { affected_keys: Vec::new(), clear_all: true }).await;
    assert_eq!(service.cache.get("c"), None);
}
