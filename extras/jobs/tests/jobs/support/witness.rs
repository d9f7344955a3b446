//! Workers whose process may die or freeze at any time, and a database that checks what they do.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mtaio_jobs::{Job, JobQueue, PushReceipt};
use mtaio_runtime::{Runtime, RuntimeExt, Task};
use mtaio_sim::Sim;

use super::instance::Instance;

/// A database that records what the workers do, and rejects writes with a stale fencing token.
#[derive(Clone, Default)]
pub(crate) struct Witness(Arc<Mutex<State>>);

#[derive(Default)]
pub(crate) struct State {
    /// The instance, key and fencing token of each running attempt.
    running: Vec<(usize, String, u64)>,
    /// For each key, the fencing token of its latest attempt.
    started: BTreeMap<String, u64>,
    /// For each key, the highest fencing token of any write.
    fences: BTreeMap<String, u64>,
    /// For each key, the jobs in the order of their first writes. A failover begins a new list.
    written: BTreeMap<(String, usize), Vec<u32>>,
    frozen_fences: Vec<u64>,
    /// The number of confirmed pushes.
    pushed: u32,
    failovers: Vec<Failover>,
}

/// A failover in which the store lost its latest changes.
struct Failover {
    /// The jobs whose pushes may be lost.
    pushes: Range<u32>,
    /// The fencing tokens of the new primary's first attempts, which older attempts may overlap.
    fences: Range<u64>,
}

impl State {
    /// The number of failovers before an attempt.
    fn failovers_before(&self, fence: u64) -> usize {
        self.failovers.iter().filter(|failover| failover.fences.start <= fence).count()
    }
}

/// Marks an attempt as running until it is dropped.
pub(crate) struct Running(Witness, u64);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.lock().running.retain(|(_, _, fence)| *fence != self.1);
    }
}

impl Witness {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn start(&self, instance: usize, key: &str, fence: u64) -> Running {
        let mut state = self.lock();
        let State { running, started, frozen_fences, failovers, .. } = &mut *state;
        let last = started.insert(key.to_owned(), fence);
        assert!(last < Some(fence), "fencing token {fence} of {key} should exceed {last:?}");
        let others = running.iter().filter(|(_, other, _)| other == key);
        for (_, _, older) in others {
            let mut failovers = failovers.iter().map(|failover| &failover.fences);
            assert!(
                frozen_fences.contains(older)
                    || failovers.any(|first| *older < first.start && first.contains(&fence)),
                "{older} and {fence} of {key} overlap without a freeze or a failover"
            );
        }
        running.push((instance, key.to_owned(), fence));
        Running(self.clone(), fence)
    }

    /// Allows the instance's running attempts to overlap later ones.
    fn freeze(&self, instance: usize) {
        let mut state = self.lock();
        let State { running, frozen_fences, .. } = &mut *state;
        let here = running.iter().filter(|(on, _, _)| *on == instance);
        frozen_fences.extend(here.map(|(_, _, fence)| *fence));
    }

    /// Returns whether the write was accepted.
    fn write(&self, key: &str, fence: u64, job: u32) -> bool {
        let mut state = self.lock();
        let failovers = state.failovers_before(fence);
        let State { fences, written, .. } = &mut *state;
        let last = fences.entry(key.to_owned()).or_default();
        if fence < *last {
            return false;
        }
        *last = fence;
        let written = written.entry((key.to_owned(), failovers)).or_default();
        if !written.contains(&job) {
            written.push(job);
        }
        true
    }

    pub(crate) fn runs_on(&self, instance: usize) -> bool {
        self.lock().running.iter().any(|(on, _, _)| *on == instance)
    }

    pub(crate) fn has_seen_a_freeze(&self) -> bool {
        !self.lock().frozen_fences.is_empty()
    }

    pub(crate) fn pushed(&self) -> u32 {
        self.lock().pushed
    }

    /// Records that the store lost its changes after `pushed` pushes, and that its fencing tokens now start at `fence`.
    pub(crate) fn fail_over(&self, pushed: u32, fence: u64, lease: Duration) {
        let mut state = self.lock();
        let pushes = pushed..state.pushed;
        let fences = fence..fence + lease.as_micros() as u64;
        state.failovers.push(Failover { pushes, fences });
    }

    /// Whether the store may have forgotten an attempt.
    fn may_be_forgotten(&self, fence: u64) -> bool {
        let state = self.lock();
        state.failovers_before(fence) < state.failovers.len()
    }

    /// Checks that `jobs` jobs ran, in push order for each key. Returns the missing ones, which a failover must account
    /// for.
    pub(crate) fn check(&self, jobs: u32) -> Vec<u32> {
        let State { written, failovers, .. } = &*self.lock();
        for ((key, _), written) in written {
            assert!(written.is_sorted(), "the jobs of {key} ran in the order {written:?}");
        }
        let done: BTreeSet<u32> = written.values().flatten().copied().collect();
        let missing: Vec<u32> = (0..jobs).filter(|job| !done.contains(job)).collect();
        for job in &missing {
            let is_excused = failovers.iter().any(|failover| failover.pushes.contains(job));
            assert!(is_excused, "job {job} was lost");
        }
        missing
    }
}

pub(crate) fn below(sim: &Sim, end: u64) -> u64 {
    sim.entropy() % end
}

pub(crate) fn millis(sim: &Sim, most: u64) -> Duration {
    Duration::from_millis(below(sim, most))
}

/// Starts two workers on an instance. Some jobs fail, some take longer than the lease, and some freeze the process.
pub(crate) fn work(number: usize, instance: &Instance, queue: JobQueue<String>, witness: &Witness) {
    let (instance, witness) = (instance.clone(), witness.clone());
    let runtime = instance.clone();
    runtime
        .spawn(async move {
            let run = queue.run(2, async |job: Job<String>| {
                let (key, fence) = (job.key().unwrap().to_owned(), job.fence());
                let _running = witness.start(number, &key, fence);
                let value: u32 = job.parse().unwrap();
                let sim = &instance.hooks.sim;
                // Some take longer than the lease.
                instance.sleep(millis(sim, if below(sim, 4) == 0 { 3_000 } else { 300 })).await;
                if below(sim, 12) == 0 {
                    witness.freeze(number);
                    let (witness, key) = (witness.clone(), key.clone());
                    let rest = move || {
                        witness.write(&key, fence, value);
                    };
                    instance.freeze(millis(sim, 4_000), rest).await;
                    return Ok(());
                }
                if below(sim, 8) == 0 {
                    return Err("no luck");
                }
                assert!(
                    witness.write(&key, fence, value) || witness.may_be_forgotten(fence),
                    "the latest attempt's write was rejected"
                );
                Ok(())
            });
            run.await
        })
        .detach();
}

/// Spawns a task that pushes `jobs` jobs, one after another.
pub(crate) fn push_all(
    sim: &Sim,
    queue: &JobQueue<String>,
    witness: &Witness,
    jobs: u32,
) -> Task<()> {
    let (own, queue, witness) = (sim.clone(), queue.clone(), witness.clone());
    sim.spawn(async move {
        for number in 0..jobs {
            push(&own, &queue, number).await;
            witness.lock().pushed += 1;
            own.sleep(millis(&own, 200)).await;
        }
    })
}

/// Pushes a job with one of four keys.
pub(crate) async fn push(sim: &Sim, queue: &JobQueue<String>, number: u32) -> PushReceipt {
    let (value, key) = (number.to_string(), number % 4);
    // Retry until the store confirms the push.
    loop {
        match queue.push(&value).id(number).key(key).await {
            Ok(receipt) => return receipt,
            Err(_) => sim.sleep(Duration::from_millis(20)).await,
        }
    }
}
