// Logs only the run that you replay, with its virtual time. Under `explore`, an ordinary subscriber
// mixes the logs of all runs. It needs `mtaio-sim` and `tracing-subscriber`, and also shows mtaio's
// own events.
//
// It logs only a test's first run, so give each scenario its own test.

use std::{cell::Cell, env, fmt};

use mtaio::{Instant, Runtime};
use mtaio_sim::{Explore, Sim};
use tracing_subscriber::fmt::{format::Writer, time::FormatTime};
use tracing_subscriber::util::SubscriberInitExt;

struct VirtualTime(Sim);

impl FormatTime for VirtualTime {
    fn format_time(&self, line: &mut Writer<'_>) -> fmt::Result {
        write!(line, "{:?}", self.0.now() - Instant::ZERO)
    }
}

/// Logs until the result is dropped.
fn log_replay(sim: &Sim) -> Option<impl Sized + use<>> {
    env::var_os("MTAIO_SIM_REPLAY").or(env::var_os("MTAIO_SIM_SEED"))?;
    // A seed runs more than once.
    thread_local!(static IS_FIRST: Cell<bool> = const { Cell::new(true) });
    let logs = tracing_subscriber::fmt().with_timer(VirtualTime(sim.clone())).with_test_writer();
    IS_FIRST.replace(false).then(|| logs.finish().set_default())
}

#[test]
fn orders_are_stored() {
    Sim::explore(Explore::new(), async |sim| {
        let _logs = log_replay(&sim);
        // Your scenario.
    });
}
