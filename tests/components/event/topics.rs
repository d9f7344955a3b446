//! Topics: deliveries, full buffers, retained values and missed messages.

use futures_util::StreamExt;
use futures_util::future::join;
use mtaio::event::{PublishError, Topics};
use mtaio::queue::Overflow;
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_test::on_every_runtime;

on_every_runtime!(
    seeds = 30;
    each_subscriber_gets_the_topics_that_it_matches,
    a_stalled_subscriber_blocks_no_others_and_counts_missed_messages,
    a_blocking_subscriber_makes_publishers_wait,
    retained_messages_come_first,
    batches_come_in_order,
    a_batch_that_waits_counts_a_subscriber_that_refused_part_of_it,
    after_the_end,
);

async fn each_subscriber_gets_the_topics_that_it_matches<R: Runtime>(_rt: R) {
    let topics = Topics::new();
    let mut one = topics.subscribe("user.*", Overflow::Block(8)).unwrap();
    let mut any = topics.subscribe("user.#", Overflow::Block(8)).unwrap();
    assert!(topics.subscribe("user.*.#.x", Overflow::Block(8)).is_err());
    assert!(topics.subscribe("user", Overflow::Block(0)).is_err());
    assert_eq!(topics.stats().subscribers, 2);
    assert_eq!(topics.publish("user.login", 1).await.unwrap().taken, 2);
    assert_eq!(topics.publish("user.login.failed", 2).await.unwrap().taken, 1);
    assert_eq!(topics.publish("order", 3).await.unwrap().taken, 0);
    let mut failed = topics.topic(String::from("user.login.failed"));
    assert_eq!(failed.publish(4).await.unwrap().taken, 1);
    let late = topics.subscribe("#", Overflow::Latest).unwrap();
    assert_eq!(
        failed.publish(5).await.unwrap().taken,
        2,
        "a new subscriber should get the message"
    );
    drop(late);
    assert_eq!(failed.try_publish(6).unwrap().taken, 1, "a dropped subscriber should not count");
    topics.close();
    let values = |messages: Vec<mtaio::event::Message<i32>>| {
        messages.into_iter().map(|m| (m.topic().len(), m.into_value())).collect::<Vec<_>>()
    };
    assert_eq!(values((&mut one).collect().await), [(10, 1)]);
    assert_eq!(values((&mut any).collect().await), [(10, 1), (17, 2), (17, 4), (17, 5), (17, 6)]);
    assert_eq!(one.pattern().as_str(), "user.*");
}

async fn a_stalled_subscriber_blocks_no_others_and_counts_missed_messages<R: Runtime>(rt: R) {
    const MESSAGES: u64 = 200;
    for (overflow, missed, kept) in [
        (Overflow::DropOldest(16), MESSAGES - 16, MESSAGES - 16..MESSAGES),
        (Overflow::DropNewest(16), MESSAGES - 16, 0..16),
        (Overflow::Latest, MESSAGES - 1, MESSAGES - 1..MESSAGES),
        (Overflow::Error(16), MESSAGES - 16, 0..16),
    ] {
        let topics = Topics::new();
        let mut stalled = topics.subscribe("#", overflow).unwrap();
        let readers = [0; 7].map(|_| {
            let mut reader = topics.subscribe("t", Overflow::Block(4)).unwrap();
            rt.spawn(async move {
                let mut next = 0;
                while let Some(message) = reader.recv().await {
                    assert_eq!(*message, next);
                    next += 1;
                }
                assert_eq!(reader.stats().missed, 0);
                next
            })
        });
        for number in 0..MESSAGES {
            let delivery = topics.publish("t", number).await.unwrap();
            let has_room = number < u64::try_from(overflow.capacity()).unwrap();
            let refuses = matches!(overflow, Overflow::Error(_));
            let expected = match (has_room, refuses) {
                (true, _) => (8, 0, 0),
                (false, false) => (7, 1, 0),
                (false, true) => (7, 0, 1),
            };
            assert_eq!((delivery.taken, delivery.dropped, delivery.refused), expected);
        }
        topics.close();
        for reader in readers {
            assert_eq!(reader.await.unwrap(), MESSAGES);
        }
        assert_eq!(stalled.stats().missed, missed, "{overflow:?}");
        for number in kept {
            assert_eq!(stalled.recv().await.map(mtaio::event::Message::into_value), Some(number));
        }
        assert!(stalled.recv().await.is_none());
    }
}

async fn a_blocking_subscriber_makes_publishers_wait<R: Runtime>(rt: R) {
    let topics = Topics::new();
    let mut slow = topics.subscribe("t", Overflow::Block(1)).unwrap();
    let mut quick = topics.subscribe("t", Overflow::Block(2)).unwrap();
    topics.publish("t", 1).await.unwrap();
    let refused = topics.try_publish("t", 2).unwrap_err();
    assert!(refused == PublishError::Full(2) && refused.is_retryable());
    let waiting = rt.spawn({
        let topics = topics.clone();
        async move { topics.publish("t", 2).await.unwrap().taken }
    });
    rt.yield_now().await;
    assert_eq!(quick.stats().waiting, 1, "a message should reach all subscribers or none");
    assert_eq!(*slow.recv().await.unwrap(), 1);
    assert_eq!(waiting.await.unwrap(), 2);
    // The same with a single subscriber.
    let alone = Topics::new();
    let mut only = alone.subscribe("t", Overflow::Block(1)).unwrap();
    assert_eq!(alone.try_publish("t", 1).unwrap().taken, 1);
    assert_eq!(alone.try_publish("t", 2), Err(PublishError::Full(2)));
    let waiting = rt.spawn({
        let mut topic = alone.topic("t");
        async move { topic.publish(3).await.unwrap().taken }
    });
    rt.yield_now().await;
    assert_eq!((*only.recv().await.unwrap(), *only.recv().await.unwrap()), (1, 3));
    assert_eq!((waiting.await.unwrap(), alone.stats().published), (1, 2));
    // A publisher does not wait for a subscriber that is dropped.
    let waiting = rt.spawn({
        let topics = topics.clone();
        async move { topics.publish("t", 3).await.map(|delivery| delivery.taken) }
    });
    assert_eq!(*quick.recv().await.unwrap(), 1);
    rt.yield_now().await;
    drop(slow);
    assert_eq!(waiting.await.unwrap(), Ok(1));
}

async fn retained_messages_come_first<R: Runtime>(_rt: R) {
    let topics = Topics::retaining(2);
    topics.publish_retained("lamp.b", "off").await.unwrap();
    topics.publish_retained("lamp.b", "on").await.unwrap();
    topics.publish_retained("lamp.a", "off").await.unwrap();
    let refused = topics.publish_retained("lamp.c", "on").await.unwrap_err();
    assert!(refused == PublishError::Retained("on") && !refused.is_retryable());
    assert_eq!(topics.stats().retained, 2);
    let mut lamps = topics.subscribe("lamp.*", Overflow::Block(1)).unwrap();
    topics.publish("lamp.c", "new").await.unwrap();
    assert_eq!(lamps.stats().waiting, 3);
    for expected in [("lamp.a", "off"), ("lamp.b", "on"), ("lamp.c", "new")] {
        let message = lamps.recv().await.unwrap();
        assert_eq!((message.topic(), *message), expected);
    }
    assert_eq!(topics.forget_retained("lamp.a"), Some("off"));
    assert_eq!((topics.forget_retained("lamp.a"), topics.stats().retained), (None, 1));
}

async fn batches_come_in_order<R: Runtime>(rt: R) {
    let topics = Topics::new();
    let mut small = topics.subscribe("t", Overflow::Block(2)).unwrap();
    let mut dropping = topics.subscribe("t", Overflow::DropNewest(3)).unwrap();
    assert_eq!(topics.publish_batch("t", vec![0, 1]).await.unwrap().taken, 2);
    let publishing = rt.spawn({
        let topics = topics.clone();
        async move { topics.publish_batch("t", vec![2, 3, 4, 5]).await.unwrap() }
    });
    for number in 0..6 {
        assert_eq!(*small.recv().await.unwrap(), number);
    }
    let delivery = publishing.await.unwrap();
    assert_eq!((delivery.taken, delivery.dropped), (1, 1));
    topics.close();
    assert_eq!(dropping.stats().missed, 3);
    for number in 0..3 {
        assert_eq!(*dropping.recv().await.unwrap(), number);
    }
    assert_eq!(topics.stats().published, 6);
}

async fn a_batch_that_waits_counts_a_subscriber_that_refused_part_of_it<R: Runtime>(_rt: R) {
    let topics = Topics::new();
    let mut blocking = topics.subscribe("t", Overflow::Block(1)).unwrap();
    let _refusing = topics.subscribe("t", Overflow::Error(1)).unwrap();

    // Both subscribers have room for the first message only.
    let (delivery, _) = join(topics.publish_batch("t", vec![1, 2]), blocking.recv()).await;
    let delivery = delivery.unwrap();
    assert_eq!((delivery.taken, delivery.dropped, delivery.refused), (1, 0, 1));
}

async fn after_the_end<R: Runtime>(_rt: R) {
    let topics = Topics::retaining(1);
    let mut reader = topics.subscribe("#", Overflow::Block(4)).unwrap();
    topics.publish("t", 1).await.unwrap();
    topics.close();
    assert_eq!(topics.publish("t", 2).await, Err(PublishError::Closed(2)));
    assert_eq!(topics.try_publish("t", 2), Err(PublishError::Closed(2)));
    assert_eq!(topics.publish_retained("t", 2).await, Err(PublishError::Closed(2)));
    assert_eq!(topics.publish_batch("t", vec![2, 3]).await, Err(PublishError::Closed(vec![2, 3])));
    assert_eq!(*reader.recv().await.unwrap(), 1);
    assert!(reader.recv().await.is_none());
}
