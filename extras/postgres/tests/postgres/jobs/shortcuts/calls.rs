//! Random calls, most of which are plain enough for a shortcut.

use mtaio_test::Rng;
use serde_json::{Value, json};

const SECOND: u64 = 1_000_000;

/// What makes a call unusual. Each seed has only some of these, since together they would keep the shortcuts from running.
#[derive(Clone, Copy)]
enum Oddity {
    Keys,
    Groups,
    Priorities,
    Delays,
    KnownIds,
    LargeJobs,
    Failures,
    RepeatedOutcomes,
    Results,
    Transactions,
    Updates,
    Commands,
    Pauses,
    Limits,
    TimeJumps,
}

pub(super) const ODDITIES: u64 = Oddity::TimeJumps as u64 + 1;

pub(super) enum Call {
    Store(Value),
    PushIn(Value),
    FinishIn { id: String, fence: i64, result: Option<&'static str> },
}

pub(super) struct Calls {
    pub(super) queue: String,
    pub(super) now: u64,
    rng: Rng,
    oddities: u64,
    settings: Value,
    pushed: u64,
    held: Vec<(String, i64)>,
}

impl Calls {
    pub(super) fn new(seed: u64) -> Self {
        let mut calls = Self {
            queue: format!("queue {seed}"),
            now: 1_800_000_000 * SECOND,
            rng: Rng::new(seed),
            oddities: 0,
            settings: Value::Null,
            pushed: 0,
            held: Vec::new(),
        };
        // Each oddity has a seed, half of the seeds have keys, and a few more oddities join by chance.
        let by_chance = (0..3).fold(u64::MAX, |bits, _| bits & calls.below(1 << ODDITIES));
        calls.oddities = (1 << (seed % ODDITIES)) | ((seed % 2) << Oddity::Keys as u32) | by_chance;
        calls.settings = calls.settings();
        calls
    }

    /// Notes the jobs that a take has started.
    pub(super) fn record(&mut self, value: &Value) {
        for job in value.get("jobs").unwrap_or(value).as_array().into_iter().flatten() {
            if let (Some(id), Some(fence)) = (job["id"].as_str(), job["fence"].as_i64()) {
                self.held.push((decode(id), fence));
            }
        }
    }

    pub(super) fn next(&mut self) -> Call {
        self.now += self.pick(&[0, 1, 1_000, 20_000]);
        if self.is_odd(Oddity::TimeJumps, 8) {
            self.now = self.now + self.below(12 * SECOND) - 2 * SECOND;
        }
        if self.is_odd(Oddity::Limits, 12) {
            self.settings = self.settings();
        }
        if self.is_odd(Oddity::Transactions, 6) {
            let jobs = self.jobs();
            Call::PushIn(self.request(json!({ "jobs": jobs })))
        } else if !self.held.is_empty() && self.is_odd(Oddity::Transactions, 8) {
            let (id, fence) = self.attempt();
            Call::FinishIn { id, fence, result: self.pick(&[None, Some("done")]) }
        } else {
            let request = self.store_call();
            Call::Store(self.request(request))
        }
    }

    fn store_call(&mut self) -> Value {
        if !self.held.is_empty() && self.is_odd(Oddity::Updates, 6) {
            self.update()
        } else if self.is_odd(Oddity::Commands, 4) {
            let op = self.pick(&["cancel", "remove", "remove", "retry", "run_now", "displace"]);
            json!({ "op": op, "ids": [self.known_id(), self.known_id()], "compensates": true })
        } else if self.is_odd(Oddity::Pauses, 6) {
            let op = self.pick(&["pause", "pause_group", "delay_group"]);
            let op = self.pick(&[op, "resume", "resume_group"]);
            json!({ "op": op, "group_name": "", "delay": 50_000 })
        } else if self.below(4) == 0 {
            let jobs = self.jobs();
            let ids = Value::from_iter(jobs.iter().map(|job| job["id"].clone()));
            json!({ "op": "push", "ids": ids, "jobs": jobs })
        } else if self.below(10) == 0 {
            json!({ "op": "counts" })
        } else {
            self.take()
        }
    }

    fn request(&self, mut request: Value) -> Value {
        request["queue"] = self.queue.clone().into();
        request["is_write"] = true.into();
        request["settings"] = self.settings.clone();
        request
    }

    fn settings(&mut self) -> Value {
        let mut limit = |value: u64| self.is_odd(Oddity::Limits, 4).then_some(value);
        json!({
            "lease": limit(SECOND / 10).unwrap_or(5 * SECOND),
            "max_jobs": limit(8).unwrap_or(25),
            "max_dead": limit(1).unwrap_or(25),
            "max_remembered": 8,
            "max_result_bytes": limit(4).unwrap_or(100),
            "max_running": limit(3),
            "max_running_per_group": limit(2),
            "max_jobs_per_group": limit(6),
            "rate_interval": limit(10_000),
            "rate_window": 20_000,
            "max_priority_wait": 50_000,
        })
    }

    fn jobs(&mut self) -> Vec<Value> {
        (0..=self.below(6)).map(|_| self.job()).collect()
    }

    fn job(&mut self) -> Value {
        self.pushed += 1;
        let is_known = self.is_odd(Oddity::KnownIds, 6);
        json!({
            "id": if is_known { self.known_id() } else { self.pushed.to_string() },
            "key": self.is_odd(Oddity::Keys, 2).then(|| self.pick(&["a", "b", "c"])),
            "group_name": if self.is_odd(Oddity::Groups, 12) { self.pick(&["g", "h"]) } else { "" },
            "priority": if self.is_odd(Oddity::Priorities, 8) { self.pick(&[1, 3]) } else { 2 },
            "size": if self.is_odd(Oddity::LargeJobs, 3) { 3 << 20 } else { 1 },
            "remember": self.pick(&[0, 30_000, 60 * SECOND]),
            "replaces": is_known && self.below(3) > 0,
            "delay": if self.is_odd(Oddity::Delays, 6) { 30_000 } else { 0 },
            "payload": format!("payload {}", self.pushed),
            "attributes": self.pick(&["", "attributes"]),
            "caller": 0,
        })
    }

    fn take(&mut self) -> Value {
        let count = self.below(self.held.len() as u64 + 1);
        let outcomes = Value::from_iter((0..count).map(|_| self.outcome()));
        let mut take = json!({ "op": "take", "outcomes": outcomes, "limit": self.below(4) });
        // Clients of versions 1 and 2 don't ask.
        if self.below(4) > 0 {
            take["wants_overruled"] = true.into();
        }
        take
    }

    fn outcome(&mut self) -> Value {
        let (id, fence) = self.attempt();
        if !self.is_odd(Oddity::RepeatedOutcomes, 3) {
            self.held.retain(|held| held.1 != fence);
        }
        if !self.is_odd(Oddity::Failures, 5) {
            let result = self.is_odd(Oddity::Results, 6).then_some("done");
            return json!({ "id": id, "fence": fence, "kind": "succeeded", "result": result });
        }
        let kind = self.pick(&["failed", "postponed", "sleeping", "released", "dead"]);
        let error = matches!(kind, "failed" | "postponed" | "dead").then_some("error");
        let history = self.pick(&[None, Some("history")]);
        json!({ "id": id, "fence": fence, "kind": kind, "delay": 30_000, "error": error, "history": history })
    }

    fn update(&mut self) -> Value {
        let (id, fence) = self.attempt();
        let steps = self.pick(&[json!([]), json!([{ "name": "step", "value": "value" }])]);
        let update = json!({
            "id": id, "fence": fence, "renews": true, "progress": 1, "steps": steps, "is_last": self.below(4) == 0,
        });
        json!({ "op": "update", "updates": [update] })
    }

    fn attempt(&mut self) -> (String, i64) {
        self.pick(&self.held.clone())
    }

    fn known_id(&mut self) -> String {
        if !self.held.is_empty() && self.below(2) == 0 {
            return self.attempt().0;
        }
        self.pushed.saturating_sub(self.below(12)).to_string()
    }

    fn is_odd(&mut self, oddity: Oddity, one_in: u64) -> bool {
        (self.oddities >> oddity as u32) & 1 == 1 && self.below(one_in) == 0
    }

    fn pick<T: Clone>(&mut self, values: &[T]) -> T {
        self.rng.pick(values)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.rng.below(end)
    }
}

/// Decodes ASCII in PostgreSQL's hex format.
fn decode(hex: &str) -> String {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("expected hex digits");
    (2..hex.len()).step_by(2).map(byte).map(char::from).collect()
}
