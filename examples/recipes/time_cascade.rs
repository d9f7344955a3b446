// Tries a call with increasing timeouts, and then falls back. An attempt that timed out may still
// have taken effect, so use `cascade` only for idempotent calls.
//
// It runs in the simulator, so it also needs `mtaio-sim`.

use std::io;
use std::time::Duration;

use mtaio::time::{Elapsed, Step, cascade};
use mtaio::{Runtime, RuntimeExt};

async fn quote(rt: &impl Runtime, latency: Duration) -> anyhow::Result<&'static str> {
    let timeouts = [1, 2, 5].map(Duration::from_secs);
    let request = async |_: Step| {
        rt.sleep(latency).await; // Your request.
        Ok::<_, io::Error>("live price")
    };
    // If an inherited deadline passes, `cascade` fails and skips its `fallback`, even under
    // `attach`. To fall back at the deadline too, check the error's `is_elapsed` instead.
    Ok(cascade(rt, timeouts, request)?.fallback(async |_: Elapsed| Ok("list price")).await?)
}

fn main() -> anyhow::Result<()> {
    mtaio_sim::Sim::run(0, async |rt| {
        assert_eq!(quote(&rt, Duration::from_secs(3)).await?, "live price"); // The third attempt.
        assert_eq!(quote(&rt, Duration::from_secs(9)).await?, "list price");
        Ok(())
    })
}
