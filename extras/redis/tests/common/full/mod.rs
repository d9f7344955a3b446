//! Scenarios with a full server, or a full cluster, that every client has to pass.

pub(crate) mod eviction;
pub(crate) mod limits;
pub(crate) mod runbook;
pub(crate) mod streams;

use std::process::Command;
use std::time::Duration;

use mtaio::limit::Rate;
use mtaio::time::Backoff;
use mtaio_jobs::JobQueue;
use mtaio_redis::ScriptNode;
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::limit::{Fallback, SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_redis::stream::StreamNode;
use mtaio_test::TempDir;
use mtaio_test::redis::Server;

use crate::common::hosts::{On, PATIENCE};

const HOUR: Duration = Duration::from_hours(1);

/// A client that supports all components.
pub(crate) trait Node: ScriptNode + StreamNode + Clone {}

impl<N: ScriptNode + StreamNode + Clone> Node for N {}

/// An empty server, or the empty shards of a cluster, with a client.
pub(crate) struct Deployment<'a, N> {
    pub(crate) on: &'a On,
    pub(crate) node: N,
    pub(crate) servers: &'a [Server],
}

impl<N: Node> Deployment<'_, N> {
    /// A queue that retries a failed job after an hour.
    fn queue(&self, name: &str) -> JobQueue<String> {
        let builder = JobQueue::builder(name).lease(5 * PATIENCE).backoff(Backoff::constant(HOUR));
        builder.build(&self.on.rt, RedisJobs::new(&self.node)).expect("valid settings")
    }

    /// A limiter that gets one token an hour, and doesn't wait for it.
    fn rate_limiter(&self, name: &str, burst: u32) -> SharedRateLimiter {
        let rate = Rate::new(1, HOUR).expect("valid rate");
        let builder = SharedRateLimiter::builder(&self.node, name, rate, burst);
        let builder = builder.fallback(Fallback::Refuse);
        builder.timeout(PATIENCE).build(&self.on.rt).expect("valid settings").without_waiting()
    }

    fn concurrency_limiter(&self, name: &str, limit: u32) -> SharedConcurrencyLimiter {
        let builder = SharedConcurrencyLimiter::builder(&self.node, name, limit);
        builder.ttl(5 * PATIENCE).timeout(PATIENCE).build(&self.on.rt).expect("valid settings")
    }

    /// Changes a setting of all servers.
    fn configure(&self, setting: &str) {
        for server in self.servers {
            assert_eq!(server.say(&format!("CONFIG SET {setting}")), "+OK");
        }
    }

    /// Makes all servers full, no matter how much is freed.
    fn fill_for_good(&self) {
        self.configure("maxmemory 1");
    }

    /// Makes all servers full, until a megabyte is freed.
    fn fill(&self) {
        for server in self.servers {
            let info = server.say("INFO memory");
            let used = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
            let used: u64 = used.and_then(|used| used.parse().ok()).expect("expected a number");

            let limit = used.saturating_sub(1 << 20).max(1);
            assert_eq!(server.say(&format!("CONFIG SET maxmemory {limit}")), "+OK");
        }
    }

    /// Sends a command to the server that has its key.
    fn say(&self, command: &str) -> String {
        let mut replies = self.servers.iter().map(|server| server.say(command));
        replies.find(|reply| !reply.starts_with("-MOVED")).expect("a server should have the key")
    }

    /// Runs an operator's `redis-cli` commands against the first server.
    fn shell(&self, commands: &str) -> Vec<String> {
        self.shell_on(0, commands)
    }

    /// Runs the commands in `sh`, as the guide marks them, and returns the lines of their output.
    fn shell_on(&self, server: usize, commands: &str) -> Vec<String> {
        // A program on the `PATH` adds the port, since `xargs` can't call a shell function.
        const ADD_PORT: &str = r#"
            printf '#!/bin/sh\nexec "%s" -p %s "$@"\n' "$(command -v redis-cli)" "$PORT" >redis-cli
            chmod +x redis-cli || exit
            PATH=$PWD:$PATH
        "#;

        let folder = TempDir::new();
        let output = Command::new("sh")
            .args(["-c", &format!("{ADD_PORT}{commands}")])
            .env("PORT", self.servers[server].port().to_string())
            .current_dir(&*folder)
            .output()
            .expect("`sh` should run");
        assert!(output.status.success(), "{output:?}");

        String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
    }
}

/// Pushes 3 MB of jobs, and returns their number.
async fn push_backlog(queue: &JobQueue<String>) -> u64 {
    let payload = "x".repeat(30_000);
    for _ in 0..100 {
        queue.push(&payload).await.expect("the server should have room");
    }
    100
}

/// Calls the macro `$tests` with the path of each scenario.
macro_rules! with_scenarios {
    ($tests:ident) => {
        $tests!(
            eviction::a_changed_policy_sets_the_gauges_but_lists_no_problem,
            limits::jobs_that_use_shared_limits_drain_a_full_server,
            limits::limits_are_enforced_on_a_full_server,
            limits::subkeys_do_not_grow_a_full_server,
            runbook::jobs_that_need_room_finish_after_the_steps,
            runbook::the_command_deletes_only_its_queue,
            runbook::the_steps_save_the_jobs_of_a_damaged_queue,
            streams::a_new_group_consumes_a_stream_that_fills_the_server,
            streams::a_lower_capacity_makes_room_and_loses_no_work,
            streams::a_lower_max_len_makes_room,
            streams::trimming_by_id_makes_room_and_loses_no_work,
        );
    };
}

pub(crate) use with_scenarios;
