// Groups items by their arrival time, in batches, tumbling windows and sliding windows. Each is
// delivered on time even if no further item arrives.
//
// It runs in the simulator, so that its times are exact. It also needs `futures` and `mtaio-sim`.

use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use mtaio::{Runtime, RuntimeExt, StreamExt};

/// Each item is the second at which it arrives.
fn readings(rt: &impl Runtime) -> impl Stream<Item = u64> {
    let start = rt.now();
    stream::iter([4, 8, 12, 27]).then(move |second| async move {
        rt.sleep_until(start + Duration::from_secs(second)).await;
        second
    })
}

fn main() -> anyhow::Result<()> {
    mtaio_sim::Sim::run(0, async |rt| {
        let ten = Duration::from_secs(10);

        // A batch ends 10 s after its first item.
        let batches: Vec<_> = readings(&rt).timed(&rt).batch_by_time(ten)?.collect().await;
        assert_eq!(batches, [vec![4, 8, 12], vec![27]]);

        // A window ends every 10 s.
        let windows: Vec<_> =
            readings(&rt).timed(&rt).tumbling(ten)?.map(|window| window.items).collect().await;
        assert_eq!(windows, [vec![4, 8], vec![12], vec![27]]);

        // A window of 20 s starts every 10 s.
        let windows: Vec<_> = readings(&rt)
            .timed(&rt)
            .sliding(2 * ten, ten)?
            .map(|window| window.items)
            .collect()
            .await;
        assert_eq!(windows, [vec![4, 8, 12], vec![12, 27]]);
        Ok(())
    })
}
