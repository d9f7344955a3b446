//! Batches with a weight limit.

use std::pin::pin;

use futures::{StreamExt as _, stream};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt, StreamExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{first_seeds, in_virtual_time, ms};

use crate::stream::script::{Script, below, moment};

in_virtual_time!(seeds = 2; a_slow_consumer_gets_full_batches);

#[test]
fn batches_match_a_model_even_if_reads_are_cancelled() {
    Sim::explore(Explore::new().seeds(first_seeds(100)), |rt| async move {
        let script = Script::draw(&rt);
        let choices = [0, 1, 2, 3, 4, 7, 10, usize::MAX];
        let weights: Vec<_> = (0..40).map(|_| choices[below(&rt, 8) as usize]).collect();
        let weigh = |item: &u32| weights[*item as usize];
        let total = |items: &[u32]| items.iter().map(|item| weigh(item) as u128).sum::<u128>();

        let mut expected = Vec::new();
        let mut open: Option<(u64, Vec<u32>)> = None;
        for &(at, item) in &script.events {
            expected.extend(open.take_if(|(due, _)| *due <= at));
            let no_room = open.take_if(|(_, items)| total(items) + total(&[item]) > 10);
            open.get_or_insert((at + 30, Vec::new())).1.push(item);
            let full = open.take_if(|(_, items)| items.len() == 3 || total(items) >= 10);
            expected.extend(no_room.into_iter().chain(full).map(|(_, items)| (at, items)));
        }
        expected.extend(open.map(|(due, items)| (due.min(script.end), items)));

        let batches = script.source(&rt).timed(&rt).batch_within(3, ms(30)).unwrap();
        let mut batches = pin!(batches.max_weight(10, weigh).unwrap());
        for (at, items) in expected {
            let batch = loop {
                if let Ok(batch) = timeout(&rt, ms(7), batches.next()).await {
                    break batch;
                }
            };
            assert_eq!((rt.now(), batch), (moment(at), Some(items)));
        }
        assert_eq!(batches.next().await, None);
    });
}

async fn a_slow_consumer_gets_full_batches<R: Runtime>(rt: R) {
    let batches = stream::iter(0..).timed(&rt).batch_by_time(ms(10)).expect("valid duration");
    let mut batches = pin!(batches.max_weight(10, |_| 3).expect("valid weight"));
    for first in [0, 3, 6, 9] {
        assert_eq!(batches.next().await, Some(vec![first, first + 1, first + 2]));
        rt.sleep(ms(50)).await;
    }
}
