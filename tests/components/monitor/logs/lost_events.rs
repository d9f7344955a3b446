//! Events and messages that a buffer or a cancelled emit loses are logged and counted.

use futures::{FutureExt, StreamExt as _, stream};
use mtaio::event::Topics;
use mtaio::queue::{Overflow, PriorityQueue, Queue};
use mtaio::{EventEmitter, RuntimeExt, StreamExt};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::logged;

const OVERFLOWED: &str = "WARN [] a full buffer dropped events: use Overflow::Block to lose none";
const UNREAD: &str = "WARN [] a subscriber was dropped with unread events: read its stream to the \
                      end, or await its shutdown";
const CANCELLED: &str = "WARN [] an emit was cancelled before all handlers had finished";
const MISSED: &str = "WARN [] a full subscriber missed items: use Overflow::Block to lose none";
const LEFT: &str =
    "WARN [] a queue was dropped with unread items: close it, and read it to the end";
const HUNG: &str = "WARN [] a buffered subscriber's call has run for five minutes and may be hung";

async fn emit(emitter: &EventEmitter, name: &'static str, count: u32) {
    for number in 0..count {
        emitter.emit_named(name, number).await;
    }
}

fn starting_with<'a>(lines: &'a [String], message: &str) -> Vec<&'a str> {
    lines.iter().filter_map(|line| line.strip_prefix(message)).map(str::trim).collect()
}

#[test]
fn many_full_streams_neither_flood_the_log_nor_hide_another_event() {
    let (lines, _) = logged(async |_| {
        let emitter = EventEmitter::new();
        let noisy = emitter.named::<u32>("noisy").filter(|_| true);
        let _streams = [(); 100].map(|()| noisy.stream(Overflow::DropOldest(2)).unwrap());
        let _rare = emitter.named::<u32>("rare").stream(Overflow::DropNewest(2)).unwrap();

        emit(&emitter, "noisy", 12).await;
        emit(&emitter, "rare", 3).await;
        assert_eq!(emitter.stats().overflowed, 1_001);
    });

    let overflows = starting_with(&lines, OVERFLOWED);
    assert_eq!(overflows.len(), 11, "{lines:#?}");
    assert_eq!(overflows[9..], ["event=\"noisy\" dropped=512", "event=\"rare\" dropped=1"]);
    assert_eq!(starting_with(&lines, UNREAD).len(), 1 + 7, "{lines:#?}");
}

#[test]
fn buffered_subscriptions_log_what_they_drop() {
    let (lines, _) = logged(async |rt: Sim| {
        let emitter = EventEmitter::new();
        let buffered = emitter.named::<u32>("buffered");
        let _guard =
            buffered.subscribe_buffered(&rt, Overflow::DropOldest(2), async |_: &u32| {}).unwrap();

        // The task doesn't run before the sleep.
        emit(&emitter, "buffered", 3).await;
        rt.sleep(ms(1)).await;
        assert_eq!(emitter.stats().overflowed, 1);
    });
    assert_eq!(lines, [format!("{OVERFLOWED} event=\"buffered\" dropped=1")]);
}

#[test]
fn a_subscriber_that_is_dropped_with_unread_events_is_logged() {
    let (lines, _) = logged(async |rt: Sim| {
        let emitter = EventEmitter::new();
        let mut stream = emitter.named::<u32>("streamed").stream(Overflow::Block(1)).unwrap();
        let buffered = emitter.named::<u32>("buffered");
        let guard =
            buffered.subscribe_buffered(&rt, Overflow::Block(9), async |_: &u32| {}).unwrap();

        // A read that was cancelled, as by `take_until`, doesn't hide the event.
        assert!(stream.next().now_or_never().is_none());
        emit(&emitter, "streamed", 1).await;
        emit(&emitter, "buffered", 3).await;
        drop((stream, guard));
    });

    let expected =
        ["event=\"streamed\" unread=1 subscribers=1", "event=\"buffered\" unread=3 subscribers=1"];
    assert_eq!(starting_with(&lines, UNREAD), expected);
}

#[test]
fn cancelled_emits_are_logged_whenever_their_count_doubles() {
    let (lines, _) = logged(async |_| {
        let emitter = EventEmitter::new();
        let odd = emitter.named::<u32>("order").filter(|number| number % 2 == 1);
        odd.on(async |_: &u32| std::future::pending::<()>().await);

        for number in 0..10_u32 {
            let report = emitter.emit_named("order", number).now_or_never();
            assert_eq!(report.is_none(), number % 2 == 1);
        }
        assert_eq!(emitter.stats().dropped, 5);
    });
    assert_eq!(lines, [1, 2, 4].map(|n| format!("{CANCELLED} event=\"order\" cancelled={n}")));
}

#[test]
fn buffers_that_keep_a_current_value_or_were_read_log_nothing() {
    let (lines, _) = logged(async |_| {
        let emitter = EventEmitter::new();
        let topics = Topics::new();
        let prices = emitter.named::<u32>("price");
        let overflows = [Overflow::Latest, Overflow::DropOldest(1), Overflow::DropNewest(1)];
        let _streams = overflows.map(|overflow| prices.stream(overflow).unwrap());
        let _subscribers = overflows.map(|overflow| topics.subscribe("price", overflow).unwrap());
        let _wait = prices.wait_for(|_| true);
        let read = prices.stream(Overflow::Block(5)).unwrap();

        for price in 0..5_u32 {
            emitter.emit_named("price", price).await;
            topics.publish("price", price).await.unwrap();
        }
        assert_eq!(read.take(5).count().await, 5);
        assert_eq!((emitter.stats().overflowed, topics.stats().overflowed), (0, 0));
    });
    assert_eq!(lines, [""; 0]);
}

#[test]
fn topics_log_the_messages_that_their_subscribers_miss() {
    let (lines, _) = logged(async |_| {
        let topics = Topics::new();
        let overflows = [Overflow::DropOldest(2), Overflow::DropNewest(2), Overflow::Error(2)];
        let _subscribers = overflows.map(|overflow| topics.subscribe("news", overflow).unwrap());
        for number in 0..8 {
            topics.publish("news", number).await.unwrap();
        }
        assert_eq!(topics.stats().overflowed, 18);
    });
    assert_eq!(lines, [3, 6, 9, 18].map(|n| format!("{MISSED} source=\"topics\" dropped={n}")));
}

#[test]
fn a_broadcast_logs_the_items_that_a_slow_copy_misses() {
    let (lines, _) = logged(async |_| {
        let mut copies = stream::iter(0..100).broadcast(2, Overflow::DropOldest(2)).unwrap();
        assert_eq!(copies.remove(0).count().await, 100);
    });

    let missed = starting_with(&lines, MISSED);
    assert!((5..=7).contains(&missed.len()), "{lines:#?}");
    assert!(missed.iter().all(|fields| fields.starts_with("source=\"broadcast\"")), "{lines:#?}");
}

#[test]
fn a_queue_that_is_dropped_with_items_is_logged() {
    let (lines, _) = logged(async |_| {
        let orders = Queue::bounded(500).unwrap();
        (0..499).for_each(|order| assert!(orders.try_put(order).is_ok()));
        drop(orders);
        PriorityQueue::unbounded().try_put(1, "ticket").unwrap();

        // None of these loses anything.
        drop(Queue::<u32>::unbounded());
        Queue::unbounded().discard_on_drop().try_put(1).unwrap();
        Queue::new(Overflow::Latest).unwrap().try_put(1).unwrap();
        drop(stream::iter(0..9).group_by(|number| number % 2, 9).unwrap().next().await);
    });
    let expected = ["kind=\"Queue\" items=499", "kind=\"PriorityQueue\" items=1"];
    assert_eq!(lines, expected.map(|fields| format!("{LEFT} {fields}")));
}

#[test]
fn a_buffered_subscriber_that_hangs_is_logged_once() {
    let (lines, _) = logged(async |rt: Sim| {
        let emitter = EventEmitter::new();
        let clock = rt.clone();
        let handler = async move |minutes: &u64| clock.sleep(ms(minutes * 60_000)).await;
        let mails = emitter.named("mail").subscribe_buffered(&rt, Overflow::Block(9), handler);

        for minutes in [4, 4, 60, 0_u64] {
            emitter.emit_named("mail", minutes).await;
        }
        mails.unwrap().shutdown(ms(70 * 60_000)).await.unwrap();
    });
    assert_eq!(lines, [format!("{HUNG} event=\"mail\" waiting=1")]);
}
