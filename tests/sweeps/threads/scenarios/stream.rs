use std::pin::pin;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use mtaio::StreamExt as _;
use mtaio::queue::{Latch, Overflow, Queue};
use mtaio_threads::{check, on_threads, race};

#[test]
fn a_broadcast_continues_when_a_reader_leaves() {
    check(async |_| {
        let queue = Arc::new(Queue::unbounded());
        let mut readers = Arc::clone(&queue).into_stream().broadcast(3, Overflow::Block(1))?;
        let [leaver, a, b] = [(); 3].map(|()| readers.pop().unwrap());

        let (counts, ()) =
            race!(race!(leaver.take(1).count().await, a.count().await, b.count().await), {
                queue.put(1).await.unwrap();
                queue.put(2).await.unwrap();
                queue.close();
            });
        assert_eq!(counts, (1, 2, 2));
        Ok(())
    });
}

#[test]
fn each_group_gets_its_items() {
    check(async |_| {
        let mut groups = pin!(stream::iter(0..6).group_by(|number| number % 2, 1)?);
        let even = groups.next().await.unwrap();

        race!(assert_eq!(even.collect::<Vec<_>>().await, [0, 2, 4]), {
            let odd = groups.next().await.unwrap();
            race!(
                assert_eq!(odd.collect::<Vec<_>>().await, [1, 3, 5]),
                assert!(groups.next().await.is_none()),
            );
        });
        Ok(())
    });
}

#[test]
fn no_call_of_a_map_loses_a_wake_up_from_another_thread() {
    check(async |_| {
        let latches = [(); 3].map(|()| Arc::new(Latch::new(1)));
        let last = Arc::clone(&latches[2]);
        let wait = async move |latch: Arc<Latch>| {
            latch.wait().await;
            last.wait().await;
        };
        let calls = stream::iter(latches.clone()).map_async(3, wait)?.unordered();

        let (_, count) =
            race!(on_threads(latches, async |latch| latch.count_down()), calls.count().await);
        assert_eq!(count, 3);
        Ok(())
    });
}
