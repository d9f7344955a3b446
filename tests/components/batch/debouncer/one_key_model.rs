//! Random puts, removals and flushes of single keys, with and without a concurrency limit. A
//! sequential model predicts every call and every reply, with their times. Times are random
//! nanoseconds, so that no two events coincide.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mtaio::batch::Debouncer;
use mtaio::time::{Backoff, timeout};
use mtaio::{GiveUp, RetryAfter, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{LONG, first_seeds, ms, scaled};

use super::Log;
use super::model::time;

const KEYS: usize = 4;

/// All times are relative to the beginning of the run.
#[derive(Debug)]
struct Plan {
    quiet: Duration,
    max_delay: Duration,
    backoff: Duration,
    concurrency: Option<usize>,
    /// Sorted by time. The value of a put is its index.
    steps: Vec<Step>,
    /// The latency and outcome of the first calls. Later ones succeed.
    script: Vec<(Duration, Outcome)>,
}

#[derive(Clone, Copy, Debug)]
struct Step {
    at: Duration,
    key: usize,
    action: Action,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Put,
    Remove,
    Flush { limit: Duration },
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Saved,
    Failed { retry_after: Duration },
    GaveUp,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Reply {
    Accepted,
    Removed(Option<usize>),
    Flushed(bool),
}

impl Plan {
    fn random(rt: &Sim) -> Self {
        let step = |_| {
            let action = match rt.entropy() % 5 {
                0 => Action::Remove,
                1 => Action::Flush { limit: time(rt, 200) },
                _ => Action::Put,
            };
            Step { at: time(rt, 1_000), key: rt.entropy() as usize % KEYS, action }
        };
        let call = |_| {
            let failed = Outcome::Failed { retry_after: time(rt, 100) };
            let outcomes = [Outcome::Saved, Outcome::Saved, failed, Outcome::GaveUp];
            let max_latency = if rt.entropy().is_multiple_of(8) { 400 } else { 40 };
            (time(rt, max_latency), outcomes[rt.entropy() as usize % 4])
        };

        let mut steps: Vec<_> = (0..80).map(step).collect();
        steps.sort_by_key(|step| step.at);
        let quiet = time(rt, 80);
        Self {
            quiet,
            max_delay: quiet + time(rt, 120),
            backoff: time(rt, 100),
            concurrency: [None, Some(1), Some(2)][rt.entropy() as usize % 3],
            steps,
            script: (0..40).map(call).collect(),
        }
    }

    fn script(&self, call: usize) -> (Duration, Outcome) {
        self.script.get(call).copied().unwrap_or((self.script[0].0, Outcome::Saved))
    }
}

#[derive(Default)]
struct Key {
    /// The puts that are neither saved, given up nor removed.
    unsaved: Vec<usize>,
    /// The newest put, if its call has returned a `GiveUp`.
    given_up: Option<usize>,
    saved: Option<usize>,
    flushed: Option<usize>,
    stage: Stage,
    /// The removals that wait for the running call, with their values.
    removals: Vec<(usize, Option<usize>)>,
    /// The flushes that wait, with their values and deadlines.
    flushes: Vec<(usize, usize, Duration)>,
}

#[derive(Clone, Copy, Default)]
enum Stage {
    #[default]
    Quiet,
    Queued,
    Calling {
        end: Duration,
        value: usize,
        outcome: Outcome,
        is_hurried: bool,
    },
    Backoff(Duration),
}

#[derive(Default)]
struct Model {
    now: Duration,
    keys: [Key; KEYS],
    queue: VecDeque<usize>,
    /// The time, key and value of each call.
    calls: Vec<(Duration, usize, usize)>,
    replies: BTreeMap<usize, (Duration, Reply)>,
}

impl Model {
    fn run(plan: &Plan) -> Self {
        let mut model = Self::default();
        for (index, step) in plan.steps.iter().enumerate() {
            model.advance(plan, step.at);
            model.apply(index, *step);
            model.react(plan);
        }
        model.advance(plan, Duration::MAX);
        model
    }

    fn advance(&mut self, plan: &Plan, until: Duration) {
        loop {
            let timers = (0..KEYS).filter_map(|key| Some((self.timer(plan, key)?, key)));
            let Some((at, key)) = timers.min().filter(|(at, _)| *at < until) else { break };
            self.now = self.now.max(at);
            self.fire(plan, key);
            self.react(plan);
        }
        self.now = until;
    }

    fn timer(&self, plan: &Plan, key: usize) -> Option<Duration> {
        let Key { unsaved, flushed, stage, .. } = &self.keys[key];
        match *stage {
            Stage::Quiet if *flushed >= Some(*unsaved.first()?) => Some(self.now),
            Stage::Quiet => {
                let quiet = plan.steps[*unsaved.last()?].at + plan.quiet;
                Some(quiet.min(plan.steps[unsaved[0]].at + plan.max_delay))
            }
            Stage::Queued => None,
            Stage::Calling { end, .. } | Stage::Backoff(end) => Some(end),
        }
    }

    fn fire(&mut self, plan: &Plan, index: usize) {
        let key = &mut self.keys[index];
        let Stage::Calling { value, outcome, is_hurried, .. } = key.stage else {
            key.stage = Stage::Queued;
            return self.queue.push_back(index);
        };

        key.stage = Stage::Quiet;
        match outcome {
            Outcome::Failed { retry_after } if key.unsaved.contains(&value) => {
                let delay = if is_hurried { Duration::ZERO } else { plan.backoff.max(retry_after) };
                key.stage = Stage::Backoff(self.now + delay);
            }
            Outcome::GaveUp if key.unsaved.last() == Some(&value) => {
                key.unsaved.clear();
                key.given_up = Some(value);
            }
            _ => key.unsaved.retain(|put| *put > value),
        }
        if outcome == Outcome::Saved {
            key.saved = Some(value);
        }

        for (step, removed) in key.removals.drain(..) {
            let reply = Reply::Removed(removed.filter(|_| removed != key.saved));
            self.replies.insert(step, (self.now, reply));
        }
    }

    fn apply(&mut self, index: usize, step: Step) {
        let key = &mut self.keys[step.key];
        let newest = key.unsaved.last().copied();
        let reply = match (step.action, newest) {
            (Action::Put, _) => {
                key.unsaved.push(index);
                key.given_up = None;
                Reply::Accepted
            }
            (Action::Remove, _) => {
                key.unsaved.clear();
                if matches!(key.stage, Stage::Calling { .. }) {
                    return key.removals.push((index, newest));
                }
                key.stage = Stage::Quiet;
                self.queue.retain(|queued| *queued != step.key);
                Reply::Removed(newest.or(key.given_up.take()))
            }
            (Action::Flush { .. }, None) => Reply::Flushed(key.given_up.is_none()),
            (Action::Flush { limit }, Some(value)) => {
                key.flushed = newest;
                match &mut key.stage {
                    Stage::Calling { is_hurried, .. } => *is_hurried = true,
                    Stage::Backoff(end) => *end = self.now,
                    Stage::Quiet | Stage::Queued => {}
                }
                return key.flushes.push((index, value, self.now + limit));
            }
        };
        self.replies.insert(index, (self.now, reply));
    }

    /// Ends the flushes whose values are settled, and starts the calls whose turn has come.
    fn react(&mut self, plan: &Plan) {
        for key in &mut self.keys {
            key.flushes.retain(|&(step, value, deadline)| {
                let is_saved = key.saved >= Some(value) && self.now < deadline;
                self.replies.insert(step, (self.now.min(deadline), Reply::Flushed(is_saved)));
                key.unsaved.contains(&value)
            });
        }

        let running = self.keys.iter().filter(|key| matches!(key.stage, Stage::Calling { .. }));
        for _ in running.count()..plan.concurrency.unwrap_or(KEYS) {
            let Some(index) = self.queue.pop_front() else { break };
            let key = &mut self.keys[index];
            let value = *key.unsaved.last().unwrap();
            let (latency, outcome) = plan.script(self.calls.len());
            key.stage =
                Stage::Calling { end: self.now + latency, value, outcome, is_hurried: false };
            self.calls.push((self.now, index, value));
        }
    }
}

async fn follows_the_model(rt: Sim) {
    let plan = Arc::new(Plan::random(&rt));
    let model = Model::run(&plan);
    let begun = rt.now();
    let calls = Log::new();

    let shared = (rt.clone(), Arc::clone(&plan), calls.clone());
    let save = async move |(key, value): (usize, usize)| {
        let (rt, plan, calls) = shared.clone();
        let (latency, outcome) = plan.script(calls.push((rt.now() - begun, key, value)) - 1);
        rt.sleep(latency).await;
        match outcome {
            Outcome::Saved => Ok(()),
            Outcome::Failed { retry_after } => anyhow::bail!(RetryAfter::new(retry_after, "busy")),
            Outcome::GaveUp => anyhow::bail!(GiveUp::new("invalid")),
        }
    };
    let mut builder = Debouncer::builder(&rt, plan.quiet, plan.max_delay);
    if let Some(calls) = plan.concurrency {
        builder = builder.concurrency(calls);
    }
    let debouncer = builder.backoff(Backoff::constant(plan.backoff)).build(save).unwrap();

    let take = async |index: usize| {
        let Step { at, key, action } = plan.steps[index];
        rt.sleep_until(begun + at).await;
        let reply = async {
            match action {
                Action::Put => debouncer.put(key, index).map(|()| Reply::Accepted).unwrap(),
                Action::Remove => Reply::Removed(debouncer.remove(&key).await),
                Action::Flush { limit } => Reply::Flushed(debouncer.flush_key(&key, limit).await),
            }
        };

        // A caller that leaves changes nothing else.
        let patience = ms(1) + time(&rt, 200);
        let reply = timeout(&rt, patience, reply).await.ok();
        let expected = Some(model.replies[&index]).filter(|(end, _)| *end < at + patience);
        let reply = reply.map(|reply| (rt.now() - begun, reply));
        assert_eq!(reply, expected, "step {index} of {plan:?}");
    };
    join_all((0..plan.steps.len()).map(take)).await;

    rt.sleep(LONG * 100).await;
    assert_eq!(calls.all(), model.calls, "{plan:?}");

    let outcomes = (0..model.calls.len()).map(|call| plan.script(call).1);
    let failed = outcomes.filter(|outcome| *outcome != Outcome::Saved).count();
    let stats = debouncer.stats();
    assert_eq!((stats.calls, stats.failed), (model.calls.len() as u64, failed as u64));
    assert_eq!(stats.unsaved, model.keys.iter().filter(|key| key.given_up.is_some()).count());
    assert_eq!(debouncer.shutdown(LONG).await.len(), stats.unsaved);
}

#[test]
fn removals_flushes_and_turns_follow_the_model() {
    Sim::explore(Explore::new().seeds(first_seeds(scaled(2_000))), follows_the_model);
}
