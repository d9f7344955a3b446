//! Settings that accept any number or duration: extreme values have a defined meaning, and never panic
//! or hang.

use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use mtaio::batch::{BatchWriter, Debouncer};
use mtaio::cache::{
    CacheNode, DistributedCache, FaultNode, KeyedState, LayeredCache, Link, MemoryNode, NodeFaults,
    Rendezvous, TtlCache,
};
use mtaio::event::{Event, Priority, Topics};
use mtaio::executor::Drain;
use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, KeyedRateLimiter, Limiter, Rate,
    RateLimiter, WeightError, Window, WindowLimiter,
};
use mtaio::monitor::{Collection, Histogram, HistogramOptions, Registry};
use mtaio::pipeline::pipeline;
use mtaio::queue::{Latch, LifoQueue, Overflow, PriorityQueue, Queue};
use mtaio::supervisor::Supervisor;
use mtaio::time::{Deadline, Timeouts, sleep, timeout};
use mtaio::{CancellationToken, EventEmitter, Instant, Runtime, TaskExecutor};
use mtaio_sim::{Explore, Sim};

/// The functions, and the meaning of zero and of the maximum.
pub(crate) const ANY: &[(&str, &str)] = &[
    ("cache::CacheNode::insert", "as it is of the node: no time is gone at once"),
    ("cache::CacheNode::insert_if", "as of `insert`"),
    ("cache::Codec::encode_up_to", "any limit works: it only lets encoding stop early"),
    ("cache::DistributedCache::insert_absent", "no time is gone at once"),
    ("cache::DistributedCache::insert_with_ttl", "no time is gone at once"),
    ("cache::DistributedCacheBuilder::schema", "a version"),
    ("cache::FaultNode::cut_after", "zero is now"),
    ("sync::KeyedState::with_keys", "chance"),
    ("cache::LayeredCache::insert_with_ttl", "no time is gone at once"),
    ("cache::Lease::fill_with_ttl", "no time is gone at once"),
    ("cache::Rendezvous::name", "an index, which panics as all do"),
    ("cache::TtlCache::insert_with_ttl", "no time is gone at once; the most has no end"),
    ("cache::TtlCache::touch_with_ttl", "no time is gone at once; the most has no end"),
    ("cache::TtlCacheBuilder::ttl_of", "as of `insert_with_ttl`"),
    ("cache::TtlCacheBuilder::weigher", "nothing weighs 1"),
    ("pipeline::ItemStream::poll_fill", "internal"),
    ("pipeline::Link::capacity", "internal"),
    ("pipeline::Order::connect_calls", "internal"),
    ("pipeline::Broker::fetch", "the pipeline passes the room that it has"),
    ("pipeline::Source::take_batch", "the pipeline passes the room that it has"),
    ("event::BufferedSubscription::shutdown", "zero doesn't wait"),
    ("event::EventEmitter::emit_after", "no time is at once"),
    ("event::Priority::new", "an order"),
    ("event::Topics::retaining", "zero retains none"),
    ("executor::Drain::grace", "no time is not to wait"),
    ("executor::Drain::within", "no time is not to wait"),
    ("executor::Run::timeout", "no time is one poll"),
    ("batch::Debouncer::flush", "zero doesn't wait"),
    ("batch::Debouncer::flush_key", "zero doesn't wait"),
    ("batch::Debouncer::shutdown", "zero doesn't wait"),
    ("limit::AdaptiveConcurrency::max_waiting", "zero: nobody waits"),
    ("limit::ConcurrencyLimiter::acquire_many", "a weight has an error of its own"),
    ("limit::ConcurrencyLimiter::acquire_many_owned", "a weight"),
    ("limit::ConcurrencyLimiter::try_acquire_many", "a weight"),
    ("limit::ConcurrencyLimiter::try_acquire_many_owned", "a weight"),
    ("limit::ConcurrencyLimiter::max_waiting", "zero: nobody waits"),
    ("limit::Ask::check", "a weight"),
    ("limit::KeyedRateLimiter::acquire_many", "a weight"),
    ("limit::KeyedRateLimiter::max_keys", "zero: all keys share a rate"),
    ("limit::KeyedRateLimiter::refund", "never more than a burst"),
    ("limit::KeyedRateLimiter::try_acquire_many", "a weight"),
    ("limit::KeyedRateLimiter::try_acquire_many_at", "a weight"),
    ("limit::Limiter::acquire_many", "a weight"),
    ("limit::Limiter::refund", "what was admitted"),
    ("limit::Limiter::try_acquire_many", "a weight"),
    ("limit::RateLimiter::acquire_many", "a weight"),
    ("limit::RateLimiter::refund", "never more than a burst"),
    ("limit::RateLimiter::try_acquire_many", "a weight"),
    ("limit::RateLimiter::try_acquire_many_at", "a weight"),
    ("limit::KeyedRateLimiter::reserve", "a weight"),
    ("limit::Metered::pause_for", "zero is no pause; capped at `MAX_PAUSE`"),
    ("limit::Metered::suspend_for", "as of `pause_for`"),
    ("limit::Metered::reserve", "a weight"),
    ("limit::RateLimiter::reserve", "a weight"),
    ("limit::RateLimiter::settle", "any cost: the debt saturates"),
    ("limit::Reservation::new", "a weight that was granted"),
    ("limit::Reservation::on_failure", "any cost: the debt saturates"),
    ("limit::Reservation::settle", "any cost: the debt saturates"),
    ("limit::WindowLimiter::reserve", "a weight"),
    ("limit::KeyedRateLimiter::try_reserve", "a weight"),
    ("limit::RateLimiter::try_reserve", "a weight"),
    ("limit::WindowLimiter::try_reserve", "a weight"),
    ("limit::with_max_wait", "a limit that its caller has checked"),
    ("limit::with_max_wait_or_warn", "as `with_max_wait`"),
    ("limit::WeightError::check", "what it checks"),
    ("limit::WeightError::new", "what it tells"),
    ("limit::WindowLimiter::acquire_many", "a weight"),
    ("limit::WindowLimiter::try_acquire_many", "a weight"),
    ("causes::truncate", "hidden, and only given constants"),
    ("log::LogLimit::new", "hidden, and only given constants"),
    ("monitor::Collection::counter", "a count"),
    ("monitor::Collection::gauge", "Prometheus knows NaN and the infinite"),
    ("monitor::Collection::sum", "Prometheus knows NaN and the infinite"),
    ("monitor::Counter::add", "it stays at the most"),
    (
        "monitor::Distribution::percentile",
        "beyond 0 to 100 it is the least and the largest; NaN has none",
    ),
    ("monitor::Gauge::add", "Prometheus knows NaN and the infinite"),
    ("monitor::Gauge::set", "Prometheus knows NaN and the infinite"),
    ("monitor::Histogram::record", "what is negative, infinite or NaN is refused, and counted"),
    ("monitor::Histogram::record_duration", "no time is one"),
    ("monitor::Histogram::record_in_trace", "as of `record`"),
    ("monitor::Histogram::record_many", "as of `record`; never is nothing"),
    ("monitor::Problem::counted", "a count"),
    ("monitor::Problem::lasting", "no time is at once"),
    ("monitor::Problem::rising", "what is NaN or infinite does not rise"),
    ("pipeline::Run::drain_within", "no time is not to wait"),
    ("pipeline::Run::within", "no time takes no item"),
    ("pipeline::Serve::drain_within", "no time is not to wait"),
    ("policy::Cost::new", "a weight"),
    ("policy::Cost::on_failure", "any cost: the debt saturates"),
    ("policy::Cost::settle", "any cost: the debt saturates"),
    ("policy::Cost::settle_by_ref", "any cost: the debt saturates"),
    ("policy::Endpoints::set_max_silence", "hidden, and checked by `mtaio-http`"),
    ("policy::Holds::add_idle_timeout", "hidden, and checked by `mtaio-http`"),
    ("policy::Holds::pause_for", "hidden; capped at the endpoint's `max_pause`"),
    ("batch::BatchWriter::flush", "zero doesn't wait"),
    ("batch::BatchWriter::shutdown", "zero discards the pending items"),
    ("batch::BatchWriter::write", "zero doesn't wait"),
    ("queue::Channel::get_batch", "zero waits for none"),
    ("queue::Channel::get_batch_into", "zero waits for none"),
    ("queue::Channel::try_get_batch", "zero takes none"),
    ("queue::Latch::count_down_by", "as many as remain"),
    ("queue::Latch::new", "zero is open"),
    ("scope::AsyncClose::__close_shared", "no time is not to wait"),
    ("scope::AsyncClose::close_in", "no time is not to wait"),
    ("scope::ResourceScope::serve_until", "no time cuts everything off"),
    ("stream::Operator::poll_backlog", "a counter, given to the operator"),
    ("stream::Operator::push", "a counter, given to the operator"),
    ("stream::Order::admit", "a number of items, given to the order"),
    ("stream::Order::finish", "a number of items, given to the order"),
    ("retryable::RetryAfter::new", "zero counts as no hint"),
    ("stream::Progress::new", "any number of items"),
    ("supervisor::Supervisor::run_until", "no time is not to wait"),
    ("supervisor::Supervisor::shutdown", "no time is not to wait"),
    ("time::Deadline::after", "no time is over; the most has no end"),
    ("time::Timeouts::run_with", "no time is one poll"),
    ("time::grace_after_stall", "it is only compared"),
    ("time::sleep", "no time is at once"),
    ("time::timeout", "no time is one poll"),
];

const NEVER: Duration = Duration::ZERO;
const ALWAYS: Duration = Duration::MAX;
const TIMES: [Duration; 2] = [NEVER, ALWAYS];
const WEIGHTS: [u32; 2] = [0, u32::MAX];

/// A sleeping task may be left over.
fn run<F: Future<Output = ()>>(scenario: impl FnOnce(Sim) -> F) {
    Explore::new().allow_leaks().run_seed(0, scenario).unwrap();
}

#[test]
fn times_to_live() {
    run(|rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let cut = FaultNode::new(&rt, node.client(), NodeFaults::new()).unwrap();
        for steps in [0, u64::MAX] {
            cut.cut_after(steps, Link::Down);
            assert_eq!(cut.get(b"key").await.is_err(), steps == 0);
            cut.set_link(Link::Up);
        }
        let shared = DistributedCache::<u32, u64>::builder()
            .namespace("mtaio")
            .schema(u32::MAX)
            .node("a", node);
        let shared = shared.build(&rt).unwrap();
        let layered =
            LayeredCache::builder(&shared).local_ttl(Duration::from_mins(1)).build().unwrap();
        let local = Arc::new(
            TtlCache::<u32, u64>::builder(10)
                .weigher(|_, value| if *value == 0 { 0 } else { u32::MAX })
                .ttl_of(|_, value| Some(if *value == 0 { NEVER } else { ALWAYS }))
                .hasher(KeyedState::with_keys(0, u64::MAX, 0, u64::MAX))
                .build_with_hasher(&rt)
                .unwrap(),
        );
        for ttl in TIMES {
            let is_there = ttl == ALWAYS;
            shared.insert_with_ttl(&1, &1, ttl).await.unwrap();
            assert_eq!(shared.get(&1).await.unwrap().is_some(), is_there);
            shared.insert_absent(&1, ttl).await.unwrap();
            assert_eq!(shared.get(&1).await.unwrap(), None);
            layered.insert_with_ttl(&2, &2, ttl).await.unwrap();
            assert_eq!(layered.get(&2).await.unwrap().is_some(), is_there);
            local.insert_with_ttl(1, 0, ttl);
            assert_eq!(local.get(&1).is_some(), is_there);
            local.insert_with_ttl(1, 0, None);
            assert!(local.touch_with_ttl(&1, ttl));
            assert_eq!(local.get(&1).is_some(), is_there);
            assert!(local.lease(&1).fill_with_ttl(0, ttl));
            assert_eq!(local.get(&1).is_some(), is_there);
        }
        for value in [0, 1] {
            local.insert(1, value);
            assert_eq!(local.get(&1), None, "an expired or oversized entry should not be cached");
        }
        let nodes = Rendezvous::new(["a"], 1).unwrap();
        assert_eq!(nodes.name(0), "a");
    });
}

#[derive(Clone)]
struct Tick;

impl Event for Tick {
    const NAME: &'static str = "tick";
}

#[test]
fn waits() {
    run(|rt| async move {
        let ready = || async { 1 };
        let long = Duration::from_secs(1_000_000_000);
        for limit in TIMES {
            assert_eq!(timeout(&rt, limit, ready()).await.ok(), Some(1));
            assert_eq!(Timeouts::new(&rt).run_with(limit, ready()).await.ok(), Some(1));
            assert_eq!(
                TaskExecutor::new(&rt).run(ready()).timeout(limit).await.is_ok(),
                limit == ALWAYS
            );
            let deadline = Deadline::after(&rt, limit);
            assert_eq!(deadline.run(&rt, ready()).await.ok(), Some(1));
            let supervisor = Supervisor::new(&rt, &CancellationToken::new());
            assert!(supervisor.run_until(async {}, limit).await.is_ok());
            assert!(supervisor.shutdown(limit).await.is_ok());
            let report = TaskExecutor::new(&rt).shutdown(Drain::within(limit).grace(limit)).await;
            assert_eq!(report.finished, 0);
        }
        assert!(sleep(&rt, NEVER).await.is_ok());
        assert!(timeout(&rt, long, sleep(&rt, ALWAYS)).await.is_err());
        let emitter = EventEmitter::new();
        assert!(emitter.emit_after(&rt, NEVER, Tick).await.is_ok());
        let late = emitter.emit_after(&rt, ALWAYS, Tick);
        assert!(timeout(&rt, long, late).await.is_err());
        assert!(Priority::new(i32::MIN) < Priority::new(i32::MAX));

        for most in [0, usize::MAX] {
            let topics = Topics::retaining(most);
            assert_eq!(topics.publish_retained("a", 1).await.is_ok(), most > 0);
        }
    });
}

#[test]
fn batch_writers() {
    run(|rt| async move {
        for limit in TIMES {
            let clock = rt.clone();
            let write = async move |_: Vec<usize>| sleep(&clock, Duration::from_secs(1)).await;
            let builder = BatchWriter::builder(&rt, usize::MAX).max_weight(usize::MAX, |n| *n);
            let builder = builder.max_pending(usize::MAX);
            let writer = builder.build(write, |_| false).unwrap();
            writer.try_put(usize::MAX).unwrap();
            assert_eq!(writer.flush(limit).await.is_ok(), limit == ALWAYS);
            assert_eq!(writer.write(usize::MAX, limit).await.is_ok(), limit == ALWAYS);
            writer.try_put(0).unwrap();
            assert_eq!(writer.shutdown(limit).await.is_ok(), limit == ALWAYS);
        }
    });
}

#[test]
fn buffered_handlers() {
    run(|rt| async move {
        for limit in TIMES {
            let emitter = EventEmitter::new();
            let ticks = emitter.of::<Tick>();
            let clock = rt.clone();
            let one = async move |_: &Tick| sleep(&clock, Duration::from_secs(1)).await;
            let subscription = ticks.subscribe_buffered(&rt, Overflow::Block(1), one).unwrap();
            emitter.emit(Tick).await;
            assert_eq!(subscription.shutdown(limit).await.is_ok(), limit == ALWAYS);
        }
    });
}

#[test]
fn debouncers() {
    run(|rt| async move {
        for limit in TIMES {
            let clock = rt.clone();
            let save = async move |_: (u32, u32)| sleep(&clock, Duration::from_secs(1)).await;
            let debouncer =
                Debouncer::builder(&rt, Duration::from_secs(1), None).build(save).unwrap();
            debouncer.put(1, 1).unwrap();
            assert_eq!(debouncer.flush(limit).await.is_empty(), limit == ALWAYS);
            debouncer.put(1, 2).unwrap();
            assert_eq!(debouncer.flush_key(&1, limit).await, limit == ALWAYS);
            debouncer.put(1, 3).unwrap();
            assert_eq!(debouncer.shutdown(limit).await.is_empty(), limit == ALWAYS);
        }
    });
}

#[test]
fn pipelines() {
    run(|rt| async move {
        let doubled = || pipeline::<String>().map(|n: u64| n * 2).build().unwrap();
        for time in TIMES {
            let run = doubled();
            let run = run.run(&rt, stream::iter([1, 2])).within(time).drain_within(time);
            let report = run.await;
            let boxed = doubled().boxed();
            let run = boxed.run(&rt, stream::iter([1, 2])).within(time).drain_within(time);
            let (items, _) = run.collect().await;
            assert_eq!(items.len() as u64, report.delivered);
            assert!(time == NEVER || items == [2, 4]);
        }
    });
}

#[test]
fn queues_and_latches() {
    run(|_rt| async move {
        let (queue, stack, heap) =
            (Queue::unbounded(), LifoQueue::unbounded(), PriorityQueue::unbounded());
        for max in [0, usize::MAX] {
            let is_some = usize::from(max > 0);
            for round in 0..3 {
                if max > 0 {
                    queue.put(1).await.unwrap();
                    stack.put(1).await.unwrap();
                    heap.put(1, 1).await.unwrap();
                }
                let taken = match round {
                    0 => [
                        queue.get_batch(max).await.unwrap().len(),
                        stack.get_batch(max).await.unwrap().len(),
                        heap.get_batch(max).await.unwrap().len(),
                    ],
                    1 => [
                        queue.try_get_batch(max).len(),
                        stack.try_get_batch(max).len(),
                        heap.try_get_batch(max).len(),
                    ],
                    _ => [
                        queue.get_batch_into(&mut Vec::new(), max).await.unwrap(),
                        stack.get_batch_into(&mut Vec::new(), max).await.unwrap(),
                        heap.get_batch_into(&mut Vec::new(), max).await.unwrap(),
                    ],
                };
                assert_eq!(taken, [is_some; 3]);
            }
        }
        assert!(Latch::new(0).is_open());
        let latch = Latch::new(usize::MAX);
        latch.count_down_by(0);
        assert_eq!(latch.remaining(), usize::MAX);
        latch.count_down_by(usize::MAX);
        latch.wait().await;
    });
}

#[test]
fn weights() {
    run(|rt| async move {
        let rate = Rate::per_second(1).unwrap();
        let permits = ConcurrencyLimiter::new(&rt, 2).unwrap();
        let paced = RateLimiter::new(&rt, rate, 2).unwrap();
        let keyed = KeyedRateLimiter::<u32>::new(&rt, rate, 2).unwrap();
        let window = WindowLimiter::new(&rt, Window::Fixed(Duration::from_secs(1)), 2).unwrap();
        for weight in WEIGHTS {
            let advice = if weight == 0 {
                ""
            } else {
                ". Waiting won't help: split the work, or raise the burst or limit"
            };
            let refused = format!("invalid `weight`: {weight}, expected 1 to 2{advice}");
            assert_eq!(WeightError::new(weight, 2).to_string(), refused);
            let at = [Instant::ZERO, rt.now()];
            let mut told = vec![
                WeightError::check(weight, 2).unwrap_err().to_string(),
                permits.try_acquire_many(weight).unwrap_err().to_string(),
                permits.try_acquire_many_owned(weight).unwrap_err().to_string(),
                permits.acquire_many(weight).await.unwrap_err().to_string(),
                permits.acquire_many_owned(weight).await.unwrap_err().to_string(),
                Limiter::try_acquire_many(&permits, weight).unwrap_err().to_string(),
                Limiter::acquire_many(&permits, weight).await.unwrap_err().to_string(),
                paced.try_acquire_many(weight).unwrap_err().to_string(),
                paced.acquire_many(weight).await.unwrap_err().to_string(),
                keyed.try_acquire_many(&1, weight).unwrap_err().to_string(),
                keyed.acquire_many(&1, weight).await.unwrap_err().to_string(),
                window.try_acquire_many(weight).unwrap_err().to_string(),
                window.acquire_many(weight).await.unwrap_err().to_string(),
                paced.reserve(weight).await.unwrap_err().to_string(),
                keyed.reserve(&1, weight).await.unwrap_err().to_string(),
                window.reserve(weight).await.unwrap_err().to_string(),
                paced.try_reserve(weight).unwrap_err().to_string(),
                keyed.try_reserve(&1, weight).unwrap_err().to_string(),
                window.try_reserve(weight).unwrap_err().to_string(),
            ];
            for now in at {
                told.push(paced.try_acquire_many_at(weight, now).unwrap_err().to_string());
                told.push(keyed.try_acquire_many_at(&1, weight, now).unwrap_err().to_string());
            }
            assert!(told.iter().all(|message| *message == refused), "{told:?}");
        }
        // Returned permits never add up to more than there were before.
        for weight in WEIGHTS {
            paced.refund(weight);
            keyed.refund(&1, weight);
        }
        paced.try_acquire_many(2).unwrap();
        paced.try_acquire().unwrap_err();
        assert!(keyed.try_acquire_many(&1, 2).is_ok() && keyed.try_acquire(&1).is_err());
        let shared = keyed.clone().max_keys(0);
        assert!(shared.try_acquire_many(&2, 2).is_ok() && shared.try_acquire(&3).is_err());
        assert!(keyed.max_keys(usize::MAX).try_acquire(&4).is_ok());
        assert!(window.try_acquire_many(2).is_ok() && window.try_acquire().is_err());

        let held = permits.try_acquire_many(2).unwrap();
        assert!(permits.clone().max_waiting(0).acquire().await.is_err());
        let found = AdaptiveConcurrency::new(&rt, Adaptation::new().range(1..=1)).unwrap();
        let taken = found.try_acquire().unwrap();
        assert!(found.clone().max_waiting(0).acquire().await.is_err());
        let patient = found.clone().max_waiting(usize::MAX);
        assert!(timeout(&rt, Duration::from_secs(1), patient.acquire()).await.is_err());
        drop((held, taken));
    });
}

#[test]
fn metrics() {
    let registry = Registry::new();
    let counter = registry.counter("a_total", "").unwrap();
    let (gauge, histogram) =
        (registry.gauge("b", "").unwrap(), Histogram::new(&HistogramOptions::new()).unwrap());
    counter.add(u64::MAX);
    counter.add(1);
    assert_eq!(counter.get(), u64::MAX);
    let values = [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -1.0, f64::MAX];
    for value in values {
        gauge.set(value);
        gauge.add(value);
        histogram.record(value);
        histogram.record_many(value, 0);
    }
    assert_eq!(histogram.value().total.count(), 1, "invalid values should be ignored");
    histogram.record_duration(Duration::MAX);
    histogram.record_many(1.0, u64::MAX);
    let total = histogram.value().total;
    assert_eq!(total.percentile(f64::NAN), None);
    for percent in [f64::NEG_INFINITY, -1.0, 0.0] {
        assert_eq!(total.percentile(percent), total.min());
    }
    for percent in [100.0, 101.0, f64::INFINITY] {
        assert_eq!(total.percentile(percent), total.max());
    }
    registry
        .register(move |told: &mut Collection| {
            told.counter("c_total", "", &[], u64::MAX);
            told.sum("d_total", "", &[], f64::NAN);
            told.gauge("e", "", &[], f64::NEG_INFINITY);
        })
        .unwrap();
    let text = registry.render();
    assert!(text.contains("d_total NaN\n") && text.contains("e -Inf\n"), "{text}");
}
