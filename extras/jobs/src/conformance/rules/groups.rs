//! Groups, priorities and caps. The first character of an id is the job's group, and `-` stands for none.

use std::time::Duration;

use super::basic::unusual_texts;
use super::queue::{Queue, ended, job, replacing, start, strings};
use crate::conformance::HOUR;
use crate::store::Priority::{High, Low, Normal};
use crate::store::{
    Command, End, Filter, GroupQuery, GroupRate, GroupStatus, Hold, JobState, NewJob, Priority,
    Update,
};

rules![
    an_expired_lease_frees_its_slot,
    the_group_with_the_fewest_running_jobs_is_next,
    ties_take_turns,
    caps_apply_to_each_call,
    every_outcome_frees_a_slot,
    groups_have_limits,
    dead_jobs_of_one_group_reject_no_other,
    a_paused_group_holds_up_no_other,
    a_group_can_be_delayed,
    a_rate_allows_a_burst,
    a_rate_lets_jobs_start_later,
    higher_priorities_go_first,
    a_key_orders_jobs_across_groups_and_priorities,
    overdue_priorities_take_turns,
    groups_are_counted_and_listed,
    a_replacement_may_change_its_group_or_priority,
    group_names_may_contain_any_character,
];

fn grouped(id: &str) -> NewJob {
    NewJob { group: Some(id[..1].to_owned()).filter(|group| group != "-"), ..job(id) }
}

fn ranked((id, priority): (&str, Priority)) -> NewJob {
    NewJob { priority, ..grouped(id) }
}

fn members(name: &str, state: Option<JobState>) -> Filter {
    Filter::Group { name: name.to_owned(), state }
}

fn names(groups: Vec<GroupStatus>) -> Vec<String> {
    groups.into_iter().map(|group| group.name).collect()
}

impl Queue {
    async fn push_grouped(&self, ids: &[&str]) {
        self.push_all(ids.iter().map(|id| grouped(id)).collect()).await;
    }

    /// Asserts which groups are blocked, in alphabetical order.
    async fn expect_blocked(&self, expected: &[&str]) {
        let mut blocked = names(self.groups(GroupQuery::Blocked(10)).await);
        blocked.sort();
        self.expect("the blocked groups", blocked, strings(expected));
        self.expect("`blocked_groups`", self.counts().await.blocked_groups, expected.len() as u64);
    }
}

async fn an_expired_lease_frees_its_slot(queue: Queue) {
    let per_group = queue.with_limits(|limits| limits.max_running_per_group = Some(1));
    let per_queue = queue.with_limits(|limits| limits.max_running = Some(1));
    let first = per_group.with_short_lease().begin(grouped("a1")).await;
    queue.push(ranked(("a2", High))).await;
    queue.outlast(queue.lease).await;
    per_group.take_all(["a2"]).await;
    for capped in [per_group, per_queue] {
        capped.expect("whether a late renewal exceeds a cap", capped.renew(&first).await, false);
        capped.update(Update::new(start(&first)), Hold::Lost).await;
    }
    let group = queue.group("a").await;
    queue.expect("(waiting, running)", (group.waiting, group.running), (1, 1));
}

async fn the_group_with_the_fewest_running_jobs_is_next(queue: Queue) {
    queue.push_grouped(&["a1", "a2", "a3", "a4"]).await;
    queue.take(["a1", "a2"]).await;
    queue.push_grouped(&["b1", "b2", "b3", "-1", "-2", "-3"]).await;
    let [b1, _] = queue.take(["b1", "-1"]).await;
    queue.expect_take(vec![ended(&b1, End::Finished)], 1, &["b2"]).await;
    queue.take(["-2", "b3"]).await;
    // Running jobs of all priorities count.
    queue.push_all([("a5", High), ("c1", High)].map(ranked).into()).await;
    queue.take(["c1", "a5", "-3"]).await;
    queue.take_all(["a3", "a4"]).await;
}

async fn ties_take_turns(queue: Queue) {
    queue.push_grouped(&["b1", "b2", "b3", "-1", "-2", "-3", "a1", "a2"]).await;
    queue.finish_in_order(&["b1", "-1", "a1", "b2", "-2", "a2", "b3", "-3"]).await;
    // Having been served long ago doesn't put a group ahead.
    queue.push_grouped(&["c1", "-4", "a3", "c2"]).await;
    queue.finish_in_order(&["c1", "-4", "a3", "c2"]).await;
}

async fn caps_apply_to_each_call(queue: Queue) {
    let per_group = |cap| queue.with_limits(|limits| limits.max_running_per_group = Some(cap));
    let per_queue = |cap| queue.with_limits(|limits| limits.max_running = Some(cap));
    queue.push_grouped(&["a1", "a2", "a3", "a4", "-1", "-2", "-3"]).await;
    per_group(1).take_all(["a1", "-1"]).await;
    per_group(1).expect_idle().await;
    per_queue(3).take_all(["a2"]).await;
    per_queue(3).expect_idle().await;
    per_queue(2).expect_idle().await;
    per_group(2).take_all(["-2"]).await;
    queue.take_all(["a3", "-3", "a4"]).await;
}

async fn every_outcome_frees_a_slot(queue: Queue) {
    let per_group = queue.with_limits(|limits| limits.max_running_per_group = Some(1));
    let per_queue = queue.with_limits(|limits| limits.max_running = Some(1));
    queue.push_grouped(&["a1", "a2", "a3", "a4", "a5", "a6", "a7", "a8", "a9"]).await;
    let [mut attempt] = per_group.take_all(["a1"]).await;
    for (end, next) in [
        (End::succeeded(""), "a2"),
        (End::failed("no", HOUR), "a3"),
        (End::given_up("no"), "a4"),
        (End::snoozed(HOUR), "a5"),
        (End::GivenBack, "a6"),
    ] {
        // The second report must not free another slot.
        let outcomes = vec![ended(&attempt, end); 2];
        attempt = per_group.expect_take(outcomes, 2, &[next]).await.remove(0);
    }
    queue.cancel(&["a6"], 1).await;
    for (capped, next) in [(per_group, "a7"), (per_queue, "a8")] {
        capped.expect_idle().await;
        capped
            .expect_wakeup("a slot is freed", Box::pin(capped.end(&attempt, End::given_up("no"))))
            .await;
        [attempt] = capped.take_all([next]).await;
    }
    let GroupStatus { waiting, running, delayed, dead, .. } = queue.group("a").await;
    queue.expect("the counts of the group", [waiting, running, delayed, dead], [2, 1, 2, 2]);
}

async fn groups_have_limits(queue: Queue) {
    let queue = queue.with_limits(|limits| limits.max_jobs_per_group = Some(2));
    let a1 = queue.begin(grouped("a1")).await;
    queue.push(NewJob { delay: HOUR, ..grouped("a2") }).await;
    queue.push_grouped(&["-1", "-2", "b1"]).await;
    queue.expect_full(grouped("a3"), ("jobs in the group", 2, 2)).await;
    queue.expect_full(grouped("-3"), ("jobs in the group", 2, 2)).await;
    queue.expect("`is_new` for a duplicate", queue.try_push(grouped("a1")).await.is_new, false);
    queue.push(replacing(grouped("a2"), "new")).await;
    queue.end(&a1, End::given_up("no")).await;
    queue.push(grouped("a3")).await;
}

async fn dead_jobs_of_one_group_reject_no_other(queue: Queue) {
    let queue = queue.with(|info| {
        (info.max_jobs, info.max_dead) = (3, 1);
        info.group_limits.max_dead_per_group = Some(1);
    });
    for (dead, rejected) in [("a1", "a2"), ("-1", "-2")] {
        queue.run(grouped(dead), End::given_up("no")).await;
        queue.expect_full(grouped(rejected), ("dead jobs in the group", 1, 1)).await;
    }
    queue.push_grouped(&["b1", "b2"]).await;
    queue.expect_full(grouped("b3"), ("dead jobs", 2, 2)).await;
}

async fn a_paused_group_holds_up_no_other(queue: Queue) {
    let a = || "a".to_owned();
    queue.control(Command::ResumeGroup(a()), 0).await;
    queue.control(Command::PauseGroup(a()), 1).await;
    queue.control(Command::PauseGroup(a()), 0).await;
    queue.expect_blocked(&["a"]).await;
    queue.expect("the groups with jobs", queue.counts().await.groups, 0);
    queue.push_all([("a1", High), ("b1", Normal), ("-1", Normal)].map(ranked).into()).await;
    queue.finish_in_order(&["b1", "-1"]).await;
    queue.expect("the delay of the queue", queue.expect_idle().await.counts.delay, None);
    // The pause outlives the group's jobs.
    queue.cancel(&["a1"], 1).await;
    queue.push(grouped("a2")).await;
    let group = queue.group("a").await;
    queue.expect("(is_paused, waiting)", (group.is_paused, group.waiting), (true, 1));
    queue
        .expect_wakeup("a resumption", Box::pin(queue.control(Command::ResumeGroup(a()), 1)))
        .await;
    queue.expect_blocked(&[]).await;
    queue.take_all(["a2"]).await;
}

async fn a_group_can_be_delayed(queue: Queue) {
    let delay = |name: &str, delay| Command::DelayGroup(name.to_owned(), delay);
    let began = queue.now();
    queue.control(delay("a", HOUR), 1).await;
    queue.control(delay("a", HOUR / 2), 0).await;
    queue.push_grouped(&["a1", "b1", "c1"]).await;
    queue.control(delay("b", Duration::MAX), 1).await;
    queue.control(delay("c", queue.delay), 1).await;
    queue.outlast(queue.delay).await;
    queue.finish_in_order(&["c1"]).await;
    let next_due = queue.expect_idle().await.next_due;
    queue.expect("whether `next_due` misses a group", next_due > Some(HOUR + HOUR / 60), false);
    queue.expect_blocked(&["a", "b"]).await;
    queue.expect("a list of one", queue.groups(GroupQuery::Blocked(1)).await.len(), 1);
    let group = queue.group("a").await;
    queue.expect_rest("`blocked_for`", group.blocked_for, began, HOUR);
    queue.expect("`is_paused` for a delay", group.is_paused, false);
    queue.control(Command::PauseGroup("b".to_owned()), 1).await;
    queue.expect_blocked(&["a", "b"]).await;
    for (name, id) in [("b", "b1"), ("a", "a1")] {
        queue.control(Command::ResumeGroup(name.to_owned()), 1).await;
        queue.take_all([id]).await;
    }
}

async fn a_rate_allows_a_burst(queue: Queue) {
    let rate = GroupRate { interval: HOUR, burst: 3 };
    let queue = queue.with_limits(|limits| limits.rate_per_group = Some(rate));
    let began = queue.now();
    queue.push_grouped(&["a1", "a2", "-1", "-2"]).await;
    queue.finish_in_order(&["a1", "-1", "a2", "-2"]).await;
    // The groups have no jobs now, but their starts still count.
    queue.push_grouped(&["a3", "a4", "a5", "-3", "-4", "b1"]).await;
    queue.finish_in_order(&["a3", "-3", "b1"]).await;
    let next_due = queue.expect_idle().await.next_due;
    queue.expect("whether `next_due` misses a group", next_due > Some(HOUR + HOUR / 60), false);
    queue.expect_rest("`blocked_for`", queue.group("a").await.blocked_for, began, HOUR);
    queue.expect_blocked(&["a"]).await;
    queue.control(Command::ResumeGroup("a".to_owned()), 1).await;
    queue.finish_in_order(&["a4"]).await;
}

async fn a_rate_lets_jobs_start_later(queue: Queue) {
    let rate = GroupRate { interval: queue.delay, burst: 1 };
    let queue = queue.with_limits(|limits| limits.rate_per_group = Some(rate));
    queue.push_grouped(&["a1", "a2", "-1", "-2"]).await;
    for _ in 0..2 {
        let jobs = queue.try_take(Vec::new(), 2).await.jobs;
        queue.expect("the jobs that start in an interval", jobs.len(), 2);
        queue.outlast(queue.delay).await;
    }
}

async fn higher_priorities_go_first(queue: Queue) {
    let jobs =
        [("a1", Low), ("-1", Normal), ("a2", High), ("-2", Low), ("a3", High), ("a4", Normal)];
    queue.push_all(jobs.map(ranked).into()).await;
    let record = queue.record("a1").await;
    queue.expect("(group, priority)", (record.group.as_deref(), record.priority), (Some("a"), Low));
    let [a2] = queue.take(["a2"]).await;
    queue.expect("(group, priority)", (a2.group.as_deref(), a2.priority), (Some("a"), High));
    queue.take_all(["a3", "-1", "a4", "-2", "a1"]).await;
}

async fn a_key_orders_jobs_across_groups_and_priorities(queue: Queue) {
    let keyed = |job| NewJob { key: Some("key".to_owned()), ..ranked(job) };
    queue.push_all([("a1", Low), ("b1", High), ("-1", Normal)].map(keyed).into()).await;
    queue.control(Command::PauseGroup("a".to_owned()), 1).await;
    queue.expect_idle().await;
    queue.control(Command::ResumeGroup("a".to_owned()), 1).await;
    queue.push(grouped("c1")).await;
    queue.finish_in_order(&["c1", "a1", "b1", "-1"]).await;
}

async fn overdue_priorities_take_turns(queue: Queue) {
    let queue = queue.with_limits(|limits| limits.max_priority_wait = queue.delay);
    let jobs = [("a1", Low), ("a2", Low), ("-1", Normal), ("-2", Normal)];
    queue.push_all(jobs.map(ranked).into()).await;
    queue.outlast(queue.delay).await;
    queue.push_all([("b1", High), ("b2", High), ("b3", High)].map(ranked).into()).await;
    let delay = queue.counts().await.delay;
    queue.expect("whether the delay is the longest one", delay >= Some(queue.delay), true);
    queue.finish_in_order(&["b1", "-1", "a1", "b2", "-2", "a2", "b3"]).await;
}

async fn groups_are_counted_and_listed(queue: Queue) {
    queue.run(grouped("b5"), End::given_up("no")).await;
    queue.run(grouped("b0"), End::Finished).await;
    queue.run(grouped("d1"), End::Finished).await;
    queue.begin(grouped("b4")).await;
    queue.push(NewJob { delay: HOUR, ..grouped("b3") }).await;
    queue.push_grouped(&["a1", "b2", "b1", "c1", "c2", "-1", "-2", "-3"]).await;
    let expected =
        GroupStatus { waiting: 2, running: 1, delayed: 1, dead: 1, ..GroupStatus::default() };
    queue.expect(
        "a group",
        queue.group("b").await,
        GroupStatus { name: "b".to_owned(), ..expected },
    );
    let empty = GroupStatus { name: "d".to_owned(), ..GroupStatus::default() };
    queue.expect("a group without jobs", queue.group("d").await, empty);
    queue.expect("the groups with jobs", queue.counts().await.groups, 3);
    for (limit, expected) in [(2, &["b", "c"][..]), (10, &["b", "c", "a"])] {
        let busiest = names(queue.groups(GroupQuery::Busiest(limit)).await);
        queue.expect("the busiest groups", busiest, strings(expected));
    }
    queue.expect_list(members("b", None), &["b5", "b4", "b3", "b2", "b1"]).await;
    queue.expect_list(members("b", Some(JobState::Waiting)), &["b2", "b1"]).await;
    queue.expect_list(members("d", None), &[]).await;
    let mut waiting = queue.list(&Filter::State(JobState::Waiting), None, 3).await;
    waiting.sort();
    let expected = strings(&["-1", "-2", "-3", "a1", "b1", "b2", "c1", "c2"]);
    queue.expect("the waiting jobs", waiting, expected);
}

async fn a_replacement_may_change_its_group_or_priority(queue: Queue) {
    queue.push_grouped(&["a1", "b1", "b2"]).await;
    queue.push(replacing(NewJob { group: Some("b".to_owned()), ..job("a1") }, "new")).await;
    queue.push(replacing(ranked(("b2", High)), "new")).await;
    queue.expect("the groups with jobs", queue.counts().await.groups, 1);
    let [b2] = queue.take(["b2"]).await;
    let successor = NewJob { group: Some("c".to_owned()), priority: Low, ..job("b2") };
    queue.push(replacing(successor, "newer")).await;
    queue.expect("the jobs of a successor's group", queue.group("c").await.waiting, 0);
    queue.end(&b2, End::Finished).await;
    queue.expect_list(members("c", None), &["b2"]).await;
    queue.finish_in_order(&["b1", "a1", "b2"]).await;
    queue.expect("the groups with jobs", queue.counts().await.groups, 0);
}

async fn group_names_may_contain_any_character(queue: Queue) {
    let queue = queue.with_limits(|limits| limits.max_running_per_group = Some(1));
    let texts = unusual_texts();
    let mut ids: Vec<&str> = texts.iter().map(String::as_str).collect();
    let jobs = ids.iter().map(|id| NewJob { group: Some((*id).to_owned()), ..job(id) });
    queue.push_all(jobs.collect()).await;
    queue.control(Command::PauseGroup("a\0".to_owned()), 1).await;
    queue.expect_blocked(&["a\0"]).await;
    queue.expect_list(members("a", None), &["a"]).await;
    ids.retain(|id| *id != "a\0");
    for job in queue.expect_take(Vec::new(), 100, &ids).await {
        queue.expect("the group", job.group, Some(job.id));
    }
}
