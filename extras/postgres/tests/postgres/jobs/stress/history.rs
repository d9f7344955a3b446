//! What a run has observed, and the checks of it against the database.

use std::collections::{BTreeMap, BTreeSet};

use mtaio_runtime::Instant;
use parking_lot::Mutex;

use crate::server::Server;

#[derive(Default)]
pub(super) struct History {
    /// For each job, when its commit was sent and when it was confirmed.
    pub(super) commits: Mutex<BTreeMap<u32, (Instant, Instant)>>,
    /// The jobs that any worker has started.
    pub(super) started: Mutex<BTreeSet<u32>>,
}

pub(super) fn violations(server: &Server, history: &History) -> Vec<String> {
    let pairs = |sql| -> Vec<(u32, u32)> {
        let pair = |line: &str| {
            let (first, second) = line.split_once('|')?;
            Some((first.parse().ok()?, second.parse().ok()?))
        };
        server.sql(sql).lines().map(|line| pair(line).expect("expected two numbers")).collect()
    };
    let keys = BTreeMap::from_iter(pairs("select id, key from orders"));
    let effects = pairs("select id, position from effects order by position");
    let (commits, started) = (history.commits.lock(), history.started.lock());
    assert!(!commits.is_empty(), "nothing was pushed: {}", server.log());

    let mut found = Vec::new();
    for id in BTreeSet::from_iter(keys.keys().chain(commits.keys())) {
        match effects.iter().filter(|(effect, _)| effect == id).count() {
            0 => found.push(format!("lost: job {id}")),
            1 => {}
            times => found.push(format!("repeated: job {id} took effect {times} times")),
        }
    }
    let uncommitted = started.iter().filter(|id| !keys.contains_key(id));
    found.extend(uncommitted.map(|id| format!("rolled back, but ran: job {id}")));

    // A job comes first if its commit was confirmed before the other's was sent, or if it was pushed first in the same commit.
    for (i, (ran_first, _)) in effects.iter().enumerate() {
        for (ran_later, _) in
            effects[i..].iter().filter(|(id, _)| keys.get(id) == keys.get(ran_first))
        {
            let Some((first, later)) = commits.get(ran_first).zip(commits.get(ran_later)) else {
                continue;
            };
            if later.1 < first.0 || (later == first && ran_later < ran_first) {
                found.push(format!("out of order: job {ran_first} ran before job {ran_later}"));
            }
        }
    }
    found.extend(lock_waits(server));
    found
}

/// The lines of the server's log in which a user's transaction waits, except while another adds a page to a table's file,
/// or sends a notification.
pub(super) fn lock_waits(server: &Server) -> Vec<String> {
    let is_wait = |line: &&str| line.contains("still waiting for") || line.contains("deadlock");
    let log = server.log();
    let excused = ["extension of relation", "object 0 of class 1262"];
    let waits =
        log.lines().filter(is_wait).filter(|line| !excused.iter().any(|lock| line.contains(lock)));
    waits.map(str::to_owned).collect()
}
