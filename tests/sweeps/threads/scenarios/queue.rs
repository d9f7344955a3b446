use futures_util::{FutureExt, StreamExt};
use mtaio::queue::{Latch, Queue};
use mtaio_threads::{Counter, check, on_threads, race};

#[test]
fn each_item_is_delivered_once() {
    check(async |_| {
        let queue = Queue::bounded(1)?;

        let (_, first, rest) = race!(
            on_threads([1, 2, 4], async |item| queue.put(item).await.unwrap()),
            queue.get().await.unwrap(),
            queue.get().await.unwrap() + queue.get().await.unwrap(),
        );
        assert_eq!(first + rest, 7);
        Ok(())
    });
}

#[test]
fn a_cancelled_get_passes_its_turn_on() {
    check(async |_| {
        let queue = Queue::bounded(1)?;

        let (_, _, item) = race!(
            queue.put(1).await.unwrap(),
            if let Some(item) = queue.get().now_or_never() {
                queue.put(item.unwrap()).await.unwrap();
            },
            queue.get().await,
        );
        assert_eq!(item?, 1);
        Ok(())
    });
}

#[test]
fn closing_loses_no_accepted_item() {
    check(async |_| {
        let queue = Queue::bounded(1)?;

        let (accepted, (), taken) = race!(
            on_threads([1, 2], async |item| queue.put(item).await.map_or(0, |_| item)),
            queue.close(),
            queue.stream().collect::<Vec<u32>>().await,
        );
        assert_eq!(taken.iter().sum::<u32>(), accepted.iter().sum());
        Ok(())
    });
}

#[test]
fn join_waits_for_every_item() {
    check(async |_| {
        let queue = Queue::unbounded();
        let done = Counter::default();
        let consume = async |()| {
            queue.get().await.unwrap();
            done.increment();
            queue.task_done().unwrap();
        };

        race!(on_threads([(); 2], consume), {
            queue.put(1).await.unwrap();
            queue.put(2).await.unwrap();
            queue.join().await;
            assert_eq!(done.get(), 2);
        });
        Ok(())
    });
}

#[test]
fn a_latch_wakes_all_waiters_even_if_one_is_cancelled() {
    check(async |_| {
        let latch = Latch::new(2);
        let arrive = async |()| {
            latch.count_down();
            latch.wait().await;
        };

        race!(on_threads([(); 2], arrive), latch.wait().now_or_never());
        Ok(())
    });
}
