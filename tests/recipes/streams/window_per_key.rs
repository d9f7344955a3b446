//! A moving average per sensor.

use std::pin::pin;

use futures::stream;
use mtaio::RuntimeExt;
use mtaio_sim::Sim;

use crate::support::MINUTE;

recipe!("examples/recipes/stream_window_per_key.rs");

#[test]
fn each_sensor_keeps_its_own_window_while_the_consumer_stalls() {
    Sim::run(0, async |rt| {
        let readings = (1..=6).flat_map(|step| [(1, f64::from(step)), (2, f64::from(10 * step))]);
        let mut averages = pin!(averages(&rt, stream::iter(readings)).unwrap());

        for expected in [(1, 3.0), (2, 30.0), (1, 4.0), (2, 40.0)] {
            assert_eq!(averages.next().await, Some(expected));
            rt.sleep(60 * MINUTE).await;
        }
        assert_eq!(averages.next().await, None);
    });
}

#[test]
fn sensors_that_come_and_go_do_not_evict_one_that_keeps_reporting() {
    Sim::run(0, async |rt| {
        let readings = (0..120_000).map(|step| (if step % 1_000 == 0 { 0 } else { step }, 1.0));
        assert_eq!(averages(&rt, stream::iter(readings)).unwrap().count().await, 120 - 4);
    });
}
