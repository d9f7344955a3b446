//! A class of callers: how they arrive, and how their deadline applies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, lazy};
use mtaio::RuntimeExt;
use mtaio::limit::{Limiter, LimiterExt, Outcome};
use mtaio::time::Deadline;
use parking_lot::Mutex;

use super::backend::Backend;
use crate::world::ms;

const SECONDS: u64 = 90;
const SECONDS_PER_TOTAL: u64 = 30;
const DEADLINE: Duration = ms(1_000);

pub(super) struct Callers {
    backend: Backend,
    arrivals: &'static str,
    deadline: &'static str,
    totals: Mutex<BTreeMap<(u64, &'static str), u32>>,
}

impl Callers {
    pub(super) fn new(backend: Backend, arrivals: &'static str, deadline: &'static str) -> Self {
        Self { backend, arrivals, deadline, totals: Mutex::default() }
    }

    pub(super) async fn run<L: Limiter>(self, limiter: L) {
        let traffic = Arc::new(Traffic { callers: self, limiter });
        let Self { backend: Backend { w, name, .. }, arrivals, totals, .. } = &traffic.callers;

        match arrivals.strip_suffix("/s").and_then(|rate| rate.parse().ok()) {
            Some(per_second) => traffic.open_loop(per_second).await,
            None => traffic.closed_loop(6).await,
        }
        w.sleep(ms(5_000)).await;

        for ((period, outcome), count) in totals.lock().iter() {
            w.log("total", format_args!("{name} from {period} s: {outcome} {count}"));
        }
    }
}

struct Traffic<L> {
    callers: Callers,
    limiter: L,
}

impl<L: Limiter> Traffic<L> {
    async fn open_loop(self: &Arc<Self>, per_second: u64) {
        let Backend { w, name, .. } = &self.callers.backend;
        let gap = ms(1_000) / per_second as u32;
        for id in 0..SECONDS * per_second {
            w.sleep(w.about(gap, (name, "arrive", id))).await;
            w.spawn(Arc::clone(self).request(id)).detach();
        }
    }

    async fn closed_loop(self: &Arc<Self>, callers: u64) {
        let Backend { w, name, .. } = &self.callers.backend;
        let work = async |caller: u64| {
            for id in (caller << 32).. {
                w.sleep(w.about(ms(200), (name, "think", id))).await;
                Arc::clone(self).request(id).await;
            }
        };
        w.give_up_after(Duration::from_secs(SECONDS), join_all((0..callers).map(work))).await;
    }

    async fn request(self: Arc<Self>, id: u64) {
        let Callers { backend, totals, .. } = &self.callers;
        let period = backend.second() / SECONDS_PER_TOTAL * SECONDS_PER_TOTAL;
        let is_disturbed = backend.is_disturbed();

        let outcome = self.wait(id).await.unwrap_or("late");
        *totals.lock().entry((period, outcome)).or_default() += 1;
        if outcome == "ok" {
            backend.w.succeed(backend.name);
            // The healthy periods would dilute a loss during the disturbance.
            if is_disturbed {
                backend.w.succeed(&format!("{}_disturbed", backend.name));
            }
        }
    }

    /// Makes a call, and returns its outcome unless the caller has left by then.
    async fn wait(self: &Arc<Self>, id: u64) -> Option<&'static str> {
        let w = &self.callers.backend.w;
        let call = Arc::clone(self).call(id);
        let deadline = Deadline::after(w, DEADLINE);

        match self.callers.deadline {
            "none" => Some(call.await),
            "cuts" => deadline.run(w, call).await.ok(),
            "foreign" => w.give_up_after(DEADLINE, call).await,
            // The task inherits the deadline, but nothing cuts it off.
            "inherited" => deadline.run(w, lazy(|_| w.spawn(call))).await.ok()?.await.ok(),
            // The deadline cuts off the caller, and the task runs on.
            _ => {
                let mut task = deadline.run(w, lazy(|_| w.spawn(call))).await.ok()?;
                let outcome = deadline.run(w, &mut task).await;
                task.detach();
                outcome.ok()?.ok()
            }
        }
    }

    async fn call(self: Arc<Self>, id: u64) -> &'static str {
        let judge =
            |reply: &&str| if *reply == "ok" { Outcome::Success } else { Outcome::Overload };
        self.limiter.run_judged(judge, self.callers.backend.serve(id)).await.unwrap_or("rejected")
    }
}
