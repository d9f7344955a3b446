use std::pin::pin;

use futures_util::{FutureExt, StreamExt};
use mtaio::event::Topics;
use mtaio::queue::Overflow;
use mtaio_threads::{check, on_threads, race};

#[test]
fn a_subscriber_that_leaves_unblocks_publishers() {
    check(async |_| {
        let topics = Topics::new();
        let reader = topics.subscribe("lamp", Overflow::Block(1))?;
        let leaver = topics.subscribe("lamp", Overflow::Block(1))?;
        let publishers = [topics.clone(), topics.clone(), topics];

        let (_, _, received) = race!(
            on_threads(publishers, async |topics| topics.publish("lamp", 1).await.unwrap()),
            leaver.take(1).count().await,
            reader.count().await,
        );
        assert_eq!(received, 3);
        Ok(())
    });
}

#[test]
fn every_subscriber_ends_with_the_retained_value() {
    check(async |_| {
        let topics = Topics::retaining(1);
        let early = topics.subscribe("lamp", Overflow::Block(2))?;

        let (_, late) = race!(
            on_threads([1, 2], async |value| topics.publish_retained("lamp", value).await.unwrap()),
            topics.subscribe("lamp", Overflow::Block(2)).unwrap(),
        );
        let retained = topics.forget_retained("lamp");
        topics.close();

        let early: Vec<u32> = early.map(|message| *message).collect().await;
        let late: Vec<u32> = late.map(|message| *message).collect().await;
        assert_eq!(early.len(), 2);
        assert_eq!(early.last(), retained.as_ref());
        assert_eq!(late.last(), retained.as_ref());
        Ok(())
    });
}

#[test]
fn a_cancelled_retained_publish_does_not_block_later_ones() {
    check(async |_| {
        let topics = Topics::retaining(1);
        let mut reader = topics.subscribe("lamp", Overflow::Block(1))?;
        topics.publish("lamp", 0).await?;

        race!(
            topics.publish_retained("lamp", 1).now_or_never(),
            topics.publish_retained("lamp", 2).await.unwrap(),
            {
                while *reader.recv().await.unwrap() != 2 {}
                drop(reader);
            },
        );
        Ok(())
    });
}

#[test]
fn a_blocked_retained_publish_does_not_delay_other_topics() {
    check(async |_| {
        let topics = Topics::retaining(2);
        let _full = topics.subscribe("lamp", Overflow::Block(1))?;
        topics.publish("lamp", 0).await?;
        let mut blocked = pin!(topics.publish_retained("lamp", 1));

        race!(
            assert!(blocked.as_mut().now_or_never().is_none()),
            topics.publish_retained("door", 2).await.unwrap(),
        );
        Ok(())
    });
}
