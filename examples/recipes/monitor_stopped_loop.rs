// Alerts when your own loop hangs. Its task still counts as running, and a leader still holds its
// lease. So count the loop's rounds, and alert when there are none.

use mtaio::RuntimeExt;
use mtaio::monitor::{Counter, Rule, Signal};
use mtaio_tokio::Tokio;
use std::time::Duration;

async fn send_outbox() -> anyhow::Result<()> {
    Ok(()) // Your work.
}

/// `rounds` is from `registry.counter("relay_rounds_total", "Rounds of the relay.")`.
async fn relay(rt: Tokio, rounds: Counter) -> anyhow::Result<()> {
    loop {
        send_outbox().await?;
        rounds.inc(); // Even if there was nothing to do, or an idle loop looks hung.
        rt.sleep(Duration::from_secs(1)).await;
    }
}

fn relay_stops() -> Rule {
    let minute = Duration::from_mins(1);
    Rule::below("relay_stopped", Signal::increase("relay_rounds_total", minute), 1.0)
        .for_at_least(4 * minute) // Well above your longest healthy round.
        .message("the relay completes no round")
}

/// For a loop that only the leader runs. Watch the lease's `stats()` as "relay".
fn leader_stops() -> Rule {
    let is_leader = Signal::value("mtaio_lease_held").having("name", "relay").sum();
    relay_stops().min_volume(is_leader, 1.0)
}
