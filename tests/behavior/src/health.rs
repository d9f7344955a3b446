//! A health check that reads `problems()`.

use mtaio::Runtime;
use mtaio::monitor::{Page, Registry};

use crate::world::{World, ms};

/// The times of the health checks, in milliseconds. They are few, since each gathers all metrics.
const CHECKS: [u64; 7] = [1_003, 3_003, 7_003, 13_003, 25_003, 50_003, 90_003];

/// Logs the problems that a health check finds while the program runs, and after it has gone idle.
pub(crate) async fn check(w: &World, registry: &Registry) {
    if !w.flag("health_check") {
        return;
    }

    let page = Page::new(w, "shop", registry);
    let start = w.now();
    for time in CHECKS {
        w.sleep_until(start + ms(time)).await;
        for problem in page.problems() {
            w.log("problem", problem);
        }
    }
}
