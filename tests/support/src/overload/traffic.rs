//! Sends calls at random times to a simulated service that suffers one passing disturbance.
//!
//! Callers don't wait for each other, as the users of a server don't, so a queue can keep growing.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::{Ambient, Instant, Runtime, RuntimeExt, Task};
use mtaio_sim::Sim;

use super::service::{Profile, Service, Shape, Unavailable};

/// Every call is over this long after it has arrived.
const LAST_CALL: Duration = Duration::from_mins(1);

const RECOVERY: usize = 60;
const AFTERMATH: usize = 30;

#[derive(Clone, Debug)]
pub struct Traffic {
    pub service: Profile,
    /// Whether the service completes a call that its caller has abandoned.
    pub finishes_abandoned: bool,
    /// The usual number of calls per second.
    pub rate: f64,
    pub disturbance: Disturbance,
    /// The seconds in which the disturbance lasts.
    pub during: Range<usize>,
    /// The length of the run.
    pub seconds: usize,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Disturbance {
    /// This many calls arrive per second.
    Rush(f64),
    /// Calls take this many times as long.
    SlowSpell(f64),
    /// Calls get no response until the disturbance is over.
    Hang,
    /// This fraction of the calls fails.
    Errors(f64),
    /// Only this many workers are left.
    LostWorkers(u32),
}

/// The service, as a remote caller sees it.
#[derive(Clone)]
pub struct Remote {
    rt: Sim,
    service: Service,
    finishes_abandoned: bool,
    hang: Option<Range<Instant>>,
}

/// Counts of calls, for each second.
#[derive(Clone, Debug)]
pub struct Timeline {
    /// The calls that arrived.
    pub offered: Vec<u32>,
    /// Those among them that went on to succeed.
    served: Vec<u32>,
    /// The calls that succeeded in this second.
    pub completed: Vec<u32>,
}

impl Traffic {
    /// A random service at a third to a half of its capacity, with a random disturbance. The run ends with
    /// `RECOVERY` seconds to recover, and `AFTERMATH` seconds to show it.
    pub fn draw(rt: &Sim) -> Self {
        let (workers, mean) = pick(rt, &[(6, 200), (12, 400), (20, 500), (4, 100)]);
        let misses = Shape::Misses { rate: 0.2, cost: 5.0 };
        let shape = pick(rt, &[Shape::Tail(2.0), Shape::Tail(3.5), misses]);
        let capacity = f64::from(workers) * 1_000.0 / mean as f64;
        let disturbances = [
            Disturbance::Rush(capacity * pick(rt, &[1.5, 3.0])),
            Disturbance::SlowSpell(pick(rt, &[3.0, 8.0])),
            Disturbance::Hang,
            Disturbance::Errors(pick(rt, &[0.3, 1.0])),
            Disturbance::LostWorkers(workers / 4),
        ];
        let end = 20 + pick(rt, &[10, 40]);
        Self {
            service: Profile::new(workers, mean, shape),
            finishes_abandoned: pick(rt, &[false, true]),
            rate: capacity * pick(rt, &[0.35, 0.5]),
            disturbance: pick(rt, &disturbances),
            during: 20..end,
            seconds: end + RECOVERY + AFTERMATH,
        }
    }

    /// Gives an adaptive limit ten more minutes after lost workers, after a long but mild slow
    /// spell, or if calls miss a cache. It takes thousands of calls to regrow from a few permits.
    pub fn allow_for_regrowth(&mut self) {
        let has_misses = matches!(self.service.shape, Shape::Misses { .. });
        // If it ends during a dip, the falling latency passes for a queue, and deepens the dip.
        let is_mild = self.disturbance == Disturbance::SlowSpell(3.0) && self.during.len() > 10;
        if has_misses || is_mild || matches!(self.disturbance, Disturbance::LostWorkers(_)) {
            self.seconds += 600;
        }
    }

    /// The calls per second that the undisturbed service can handle.
    pub fn capacity(&self) -> f64 {
        f64::from(self.service.workers) / self.service.mean.as_secs_f64()
    }

    /// Runs `call` in a new task for each arrival. It returns whether the call has succeeded.
    pub async fn run<F>(&self, rt: &Sim, call: impl Fn(Remote) -> F) -> Timeline
    where
        F: Future<Output = bool> + Send + 'static,
    {
        let start = rt.now();
        let at = |second: usize| start + Duration::from_secs(second as u64);
        let hang = at(self.during.start)..at(self.during.end);
        let remote = Remote {
            rt: rt.clone(),
            service: Service::new(rt, self.service),
            finishes_abandoned: self.finishes_abandoned,
            hang: (self.disturbance == Disturbance::Hang).then_some(hang),
        };
        let mut offered = vec![0; self.seconds];
        let successes = Arc::new(Mutex::new(Vec::new()));

        for (second, offered) in offered.iter_mut().enumerate() {
            let (profile, rate) = self.conditions(second);
            remote.service.set(profile);
            loop {
                let gap = Duration::from_secs_f64(-random(rt).ln() / rate);
                if rt.now() + gap >= at(second + 1) {
                    break rt.sleep_until(at(second + 1)).await;
                }
                rt.sleep(gap).await;

                *offered += 1;
                let call = call(remote.clone());
                let (clock, successes) = (rt.clone(), Arc::clone(&successes));
                let caller = async move {
                    if call.await {
                        let end = (clock.now() - start).as_secs() as usize;
                        successes.lock().expect("not poisoned").push((second, end));
                    }
                };
                rt.spawn(caller).detach();
            }
        }

        rt.sleep(LAST_CALL).await;
        let (mut served, mut completed) = (vec![0; self.seconds], vec![0; self.seconds]);
        for &(begin, end) in successes.lock().expect("not poisoned").iter() {
            served[begin] += 1;
            completed.get_mut(end).into_iter().for_each(|count| *count += 1);
        }
        Timeline { offered, served, completed }
    }

    /// Checks that the calls of a [drawn](Self::draw) run succeeded before the disturbance and after the recovery,
    /// and that a rush didn't waste the service.
    pub fn check(&self, timeline: &Timeline) -> Result<(), String> {
        // Later calls may run into the disturbance.
        let before = timeline.success_rate(0..self.during.start / 2);
        let goodput = timeline.goodput(self.during.clone()) / self.capacity();
        let after = timeline.success_rate(self.seconds - AFTERMATH..self.seconds);

        // A limiter takes a few seconds to notice a rush.
        let is_long_rush =
            matches!(self.disturbance, Disturbance::Rush(_)) && self.during.len() > 10;

        if before < 0.95 {
            Err(format!("only {before:.2} of the calls succeeded before the disturbance"))
        } else if is_long_rush && goodput < 0.5 {
            Err(format!("the goodput in the rush was only {goodput:.2} of the capacity"))
        } else if after < 0.95 {
            Err(format!("only {after:.2} of the calls succeeded after the recovery"))
        } else {
            Ok(())
        }
    }

    /// The service's profile and the rate of arrivals in `second`.
    fn conditions(&self, second: usize) -> (Profile, f64) {
        let (mut profile, mut rate) = (self.service, self.rate);
        if self.during.contains(&second) {
            match self.disturbance {
                Disturbance::Rush(rush) => rate = rush,
                Disturbance::SlowSpell(times) => profile.mean = profile.mean.mul_f64(times),
                Disturbance::Hang => {}
                Disturbance::Errors(fraction) => profile.error_rate = fraction,
                Disturbance::LostWorkers(left) => profile.workers = left,
            }
        }
        (profile, rate)
    }
}

impl Remote {
    /// Calls the service, which knows nothing of the caller's deadline.
    pub async fn call(&self) -> Result<Duration, Unavailable> {
        let Self { rt, service, hang, .. } = self.clone();
        let work = Ambient::empty().attach(async move {
            if let Some(hang) = hang.filter(|hang| hang.contains(&rt.now())) {
                rt.sleep_until(hang.end).await;
            }
            service.call().await
        });
        if !self.finishes_abandoned {
            return work.await;
        }

        let mut work = Unstoppable(Some(self.rt.spawn(work)));
        let task = work.0.as_mut().expect("it was just set");
        poll_fn(|cx| Pin::new(&mut *task).poll(cx)).await.expect("the service should not panic")
    }
}

/// A task that goes on when it is dropped.
struct Unstoppable<T: Send + 'static>(Option<Task<T>>);

impl<T: Send + 'static> Drop for Unstoppable<T> {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Task::detach);
    }
}

impl Timeline {
    /// The successes per second, in these `seconds`.
    pub fn goodput(&self, seconds: Range<usize>) -> f64 {
        sum(&self.completed[seconds.clone()]) / seconds.len() as f64
    }

    /// The fraction of the calls that succeeded, among those that arrived in these `seconds`.
    pub fn success_rate(&self, seconds: Range<usize>) -> f64 {
        sum(&self.served[seconds.clone()]) / sum(&self.offered[seconds])
    }
}

fn sum(counts: &[u32]) -> f64 {
    counts.iter().sum::<u32>().into()
}

/// More than 0, and less than 1.
pub fn random(rt: &Sim) -> f64 {
    ((rt.entropy() >> 12) as f64 + 0.5) / (1_u64 << 52) as f64
}

/// One of the `choices`, at random.
pub fn pick<T: Copy>(rt: &Sim, choices: &[T]) -> T {
    choices[(rt.entropy() % choices.len() as u64) as usize]
}
