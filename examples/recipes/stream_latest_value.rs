// Sends only the newest value to a slow sink. The producer never waits. The sink skips the values
// that were replaced while it was busy, and still gets the final value. Give each sink its own
// `watch()`.
//
// It also needs `futures` and `mtaio-sim`.

use std::time::Duration;

use mtaio::observable::{Observable, Watch};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};

/// Sends the current score, and then the newest one whenever the client is ready.
async fn forward(rt: &impl Runtime, mut score: Watch<u32>) -> anyhow::Result<()> {
    let mut next = Some(score.latest()); // `changed` only reports later values.
    while let Some(points) = next {
        timeout(rt, Duration::from_secs(10), send(rt, *points)).await??;
        next = score.changed().await;
    }
    Ok(())
}

async fn send(rt: &impl Runtime, points: u32) -> anyhow::Result<()> {
    rt.sleep(Duration::from_millis(330)).await; // Your slow client.
    println!("{points}");
    Ok(())
}

fn main() -> anyhow::Result<()> {
    // In the simulator, so that the times are exact. This prints 0, 3, 6, 9 and 10.
    mtaio_sim::Sim::run(0, async |rt| {
        let score = Observable::new(0);
        let client = forward(&rt, score.watch());
        let feed = async {
            for points in 1..=10 {
                rt.sleep(Duration::from_millis(100)).await;
                score.set(points);
            }
            drop(score); // Ends the watch.
        };
        futures::join!(client, feed).0
    })
}
