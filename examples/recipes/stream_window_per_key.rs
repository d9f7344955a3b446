// Yields the average of each sensor's last five readings. The cache limits the number of sensors.
// Once it is full, a new sensor evicts one that hasn't reported for a long time.
//
// It also needs the `futures` crate.

use std::collections::VecDeque;

use futures::{Stream, StreamExt, future::ready};
use mtaio::cache::Eviction;
use mtaio::{Runtime, TtlCache};

fn averages(
    rt: &impl Runtime,
    readings: impl Stream<Item = (u32, f64)>,
) -> anyhow::Result<impl Stream<Item = (u32, f64)>> {
    // With a time to live, a stalled consumer would make every window expire.
    let windows = TtlCache::builder(100_000).default_ttl(None).eviction(Eviction::Lru).build(rt)?;
    Ok(readings.filter_map(move |(sensor, value)| {
        let mut window: VecDeque<f64> = windows.remove(&sensor).unwrap_or_default();
        window.push_front(value);
        window.truncate(5);

        let average = (window.len() == 5).then(|| window.iter().sum::<f64>() / 5.0);
        windows.insert(sensor, window);
        ready(average.map(|average| (sensor, average)))
    }))
}
