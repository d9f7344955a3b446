//! Two classes of callers share a concurrency limit, and something disturbs them for a while.
//!
//! One different decision changes every later call, so the history has only totals.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all, lazy};
use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, Limiter, LimiterExt, Outcome,
};
use mtaio::time::Deadline;
use mtaio::{Instant, Runtime, RuntimeExt};
use parking_lot::Mutex;

use crate::world::{Error, World, ms};

const SECONDS: u64 = 90;
const DISTURBED_SECONDS: Range<u64> = 20..70;
const SECONDS_PER_TOTAL: u64 = 30;
const DEADLINE: Duration = ms(1_000);

pub(crate) async fn run(w: World) -> Result<(), Error> {
    // The limiters have these methods in common, but no trait for them.
    macro_rules! drive {
        ($limiter:expr) => {{
            let mut limiter = $limiter;
            if let Some(max) = w.optional("max_waiting", "none none 0 10") {
                limiter = limiter.max_waiting(max);
            }
            if let Some(limit) = w.time("max_wait", "none none 300") {
                limiter = limiter.max_wait(limit)?;
            }
            if w.choose("admit_late_calls", "no no no no yes") == "yes" {
                limiter = limiter.admit_late_calls();
            }

            let class = |name| Class::new(&w, name, limiter.clone());
            join(class("a").run(), class("b").run()).await;
            w.fields("limiter", &limiter.stats());
        }};
    }

    match w.choose("limit", "4 16 adaptive adaptive") {
        "adaptive" => drive!(AdaptiveConcurrency::new(&w, adaptation(&w))?),
        limit => drive!(ConcurrencyLimiter::new(&w, limit.parse()?)?),
    }
    Ok(())
}

fn adaptation(w: &World) -> Adaptation {
    if w.flag("start_high") { Adaptation::new().start(100) } else { Adaptation::new() }
}

/// A class of callers, and the service that they call.
struct Class<L> {
    w: World,
    name: &'static str,
    limiter: L,
    latency: Duration,
    /// How the deadline applies.
    deadline: &'static str,
    disturbance: &'static str,
    /// Calls beyond this many slow each other down.
    workers: f64,
    /// Each running call holds a clone.
    running: Arc<()>,
    totals: Mutex<BTreeMap<(u64, &'static str), u32>>,
}

impl<L: Limiter> Class<L> {
    fn new(w: &World, name: &'static str, limiter: L) -> Arc<Self> {
        Arc::new(Self {
            w: w.clone(),
            name,
            limiter,
            latency: ms(w.number(&format!("{name}_ms"), "100 300 700")),
            deadline: w.choose(&format!("{name}_deadline"), "none cuts cuts inherited foreign"),
            disturbance: w.choose(&format!("{name}_disturbance"), "none none slow overload hang"),
            workers: w.number(&format!("{name}_workers"), "1000 1000 3"),
            running: Arc::default(),
            totals: Mutex::default(),
        })
    }

    async fn run(self: Arc<Self>) {
        let Self { w, name, .. } = &*self;
        match w.choose(&format!("{name}_arrivals"), "2/s 2/s 15/s loops") {
            "2/s" => self.open_loop(2).await,
            "15/s" => self.open_loop(15).await,
            _ => self.closed_loop(6).await,
        }
        w.sleep(ms(5_000)).await;

        for ((period, outcome), count) in self.totals.lock().iter() {
            w.log("total", format_args!("{name} from {period} s: {outcome} {count}"));
        }
    }

    async fn open_loop(self: &Arc<Self>, per_second: u64) {
        let w = &self.w;
        for id in 0..SECONDS * per_second {
            w.sleep(w.about(ms(1_000 / per_second), (self.name, "arrive", id))).await;
            w.spawn(Arc::clone(self).request(id)).detach();
        }
    }

    async fn closed_loop(self: &Arc<Self>, callers: u64) {
        let w = &self.w;
        let work = async |caller: u64| {
            for id in (caller << 32).. {
                w.sleep(w.about(ms(200), (self.name, "think", id))).await;
                Arc::clone(self).request(id).await;
            }
        };
        w.give_up_after(Duration::from_secs(SECONDS), join_all((0..callers).map(work))).await;
    }

    async fn request(self: Arc<Self>, id: u64) {
        let w = &self.w;
        let period = self.second() / SECONDS_PER_TOTAL * SECONDS_PER_TOTAL;
        let call = Arc::clone(&self).call(id);

        let deadline = Deadline::after(w, DEADLINE);
        let outcome = match self.deadline {
            "none" => call.await,
            "cuts" => deadline.run(w, call).await.unwrap_or("late"),
            "foreign" => w.give_up_after(DEADLINE, call).await.unwrap_or("late"),
            // The task inherits the deadline, but nothing cuts it off.
            _ => match deadline.run(w, lazy(|_| w.spawn(call))).await {
                Ok(task) => task.await.unwrap_or("gone"),
                Err(_) => "late",
            },
        };

        if outcome == "ok" {
            w.succeed(self.name);
        }
        *self.totals.lock().entry((period, outcome)).or_default() += 1;
    }

    async fn call(self: Arc<Self>, id: u64) -> &'static str {
        let judge =
            |reply: &&str| if *reply == "ok" { Outcome::Success } else { Outcome::Overload };
        self.limiter.run_judged(judge, self.serve(id)).await.unwrap_or("rejected")
    }

    async fn serve(&self, id: u64) -> &'static str {
        let w = &self.w;
        let latency = match self.disturbance {
            _ if !DISTURBED_SECONDS.contains(&self.second()) => self.latency,
            "hang" => {
                w.sleep(ms(30_000)).await;
                return "hung";
            }
            "overload" if w.draw((self.name, "fault", id)) % 3 == 0 => return "overloaded",
            "slow" => self.latency * 3,
            _ => self.latency,
        };

        let slowdown = (Arc::strong_count(&self.running) as f64 / self.workers).max(1.0);
        let _running = Arc::clone(&self.running);
        w.sleep(w.about(latency, (self.name, id)).mul_f64(slowdown)).await;
        "ok"
    }

    fn second(&self) -> u64 {
        (self.w.now() - Instant::ZERO).as_secs()
    }
}
