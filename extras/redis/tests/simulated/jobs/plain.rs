//! The script's shortcuts for plain jobs. These tests look at the keys, because a read does upkeep that can hide a missing step.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use mtaio::RuntimeExt;
use mtaio_jobs::JobQueue;
use mtaio_jobs::store::{
    End, Ended, Hold, JobStore, NewJob, Priority, QueueInfo, Start, Started, StoreError,
};
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::Sim;
use mtaio_sim::net::Link;
use mtaio_sim::redis::Reply;

use super::World;
use super::formats::{self, keys};
use super::substitute::Substitute;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a server whose calls take no time, and a queue for four jobs.
fn open(sim: &Sim) -> (World, RedisJobs, QueueInfo) {
    let world = World::new(sim);
    world.net.set_all_links(Link::new());
    let store = RedisJobs::new(&world.client());
    let builder = JobQueue::builder("jobs").lease(10 * SECOND).max_jobs(4);
    let info = formats::info(&builder.build(sim, store.clone()).unwrap());
    (world, store, info)
}

fn job(id: &str) -> NewJob {
    let mut job = NewJob::new(id, id);
    job.remember = 5 * SECOND;
    job
}

fn finished(job: &Started) -> Ended {
    Ended::new(Start::new(job.id.clone(), job.fence), End::Finished)
}

/// Returns the value or score of everything on the server, by key and field.
pub(super) fn stored(world: &World) -> BTreeMap<(String, String), String> {
    let text = |reply: &Reply| match reply {
        Reply::Bulk(text) => String::from_utf8(text.clone()).unwrap(),
        Reply::Double(text) => text.clone(),
        other => panic!("{other:?}"),
    };
    let mut stored = BTreeMap::new();
    for key in keys(world) {
        let reply = match world.redis.call(&[b"HGETALL", key.as_bytes()]) {
            Reply::Error(_) => {
                world.redis.call(&[b"ZRANGE", key.as_bytes(), b"0", b"-1", b"WITHSCORES"])
            }
            hash => hash,
        };
        let (Reply::Array(items) | Reply::Map(items)) = reply else { panic!("{reply:?}") };
        stored.extend(items.chunks(2).map(|pair| ((key.clone(), text(&pair[0])), text(&pair[1]))));
    }
    // A `Substitute` doesn't subscribe.
    stored.retain(|(_, field), _| !["asleep", "muted"].contains(&&**field));
    stored
}

#[test]
fn a_plain_push_stores_what_a_push_with_options_does() {
    Sim::run(0, |sim| async move {
        // A due time in the past changes nothing, except that it is an option.
        let sides = [(open(&sim), None), (open(&sim), Some(UNIX_EPOCH))];
        // The id `a` is in the same call, waits, is remembered and has expired. Then the queue is full.
        let rounds = [("aab", 0), ("a", 0), ("ac", 0), ("a", 5), ("defg", 0)];
        for (round, (ids, seconds)) in rounds.into_iter().enumerate() {
            sim.sleep(seconds * SECOND).await;
            let mut seen = Vec::new();
            for ((world, store, info), at) in &sides {
                let mut jobs: Vec<_> = ids.chars().map(|id| job(&id.to_string())).collect();
                jobs.iter_mut().for_each(|job| job.at = *at);
                let results = store.push_all(info, jobs).await.unwrap();
                assert_eq!(
                    matches!(results.last(), Some(Err(StoreError::Full { .. }))),
                    round == 4
                );
                seen.push((format!("{results:?}"), stored(world)));
                if round == 1 {
                    let taken = store.take(info, Vec::new(), 1).await.unwrap();
                    store.take(info, vec![finished(&taken.jobs[0])], 0).await.unwrap();
                }
            }
            assert_eq!(seen[0], seen[1], "round {round}");
        }
    });
}

#[test]
fn a_plain_push_forgets_an_expired_id_that_upkeep_has_not_reached() {
    Sim::run(0, |sim| async move {
        let (world, store, info) = open(&sim);
        store.push(&info, job("a")).await.unwrap();
        world.redis.call(&[b"ZADD", b"mtaio:jobs:{jobs}:ended", b"1", b"b"]);
        assert_eq!(store.push(&info, job("b")).await.unwrap().counts.remembered, 0);
    });
}

#[test]
fn a_plain_push_to_a_queue_with_a_cap_raises_the_format() {
    Sim::run(0, |sim| async move {
        let (world, store, _) = open(&sim);
        let capped = JobQueue::builder("jobs").max_running(1).build(&sim, store.clone()).unwrap();
        store.push(&formats::info(&capped), job("a")).await.unwrap();
        assert_eq!(stored(&world)[&("mtaio:jobs:{jobs}".into(), "format".into())], "2");
    });
}

#[test]
fn plain_jobs_start_and_finish_as_they_do_without_shortcuts() {
    const NO_SHORTCUTS: &[(&str, &str)] = &[
        ("local PLAIN_READY = '^'", "local PLAIN_READY = '^never'"),
        ("local PLAIN_RUNNING = '^'", "local PLAIN_RUNNING = '^never'"),
    ];

    Sim::run(0, |sim| async move {
        let ((world, plain, info), (general_world, ..)) = (open(&sim), open(&sim));
        let general = RedisJobs::new(&Substitute::editing(general_world.client(), NO_SHORTCUTS));
        for store in [&plain, &general] {
            store.push_all(&info, ["a", "b", "c"].map(job).into()).await.unwrap();
        }
        let take = async |ended: Vec<Ended>, limit| {
            sim.sleep(SECOND).await;
            let taken = plain.take(&info, ended.clone(), limit).await.unwrap();
            general.take(&info, ended, limit).await.unwrap();
            assert_eq!(stored(&world), stored(&general_world));
            taken
        };
        let jobs = take(Vec::new(), 2).await.jobs;
        assert_eq!((jobs[0].attempt, jobs[0].waited), (1, Some(SECOND)));
        let (first, mut stale) = (finished(&jobs[0]), finished(&jobs[1]));
        stale.start.fence -= 1;
        let lost = [stale.start.fence, first.start.fence].map(|fence| (fence, Hold::Lost));
        assert_eq!(take(vec![first.clone(), stale, first], 0).await.overruled, lost);
        take(vec![finished(&jobs[1])], 2).await;
    });
}

#[test]
fn a_job_with_marks_takes_no_shortcut() {
    Sim::run(0, |sim| async move {
        let (world, store, info) = open(&sim);
        let has_history = || stored(&world).values().any(|value| value == "slept once");
        store.push(&info, job("a")).await.unwrap();
        let mut ended = finished(&store.take(&info, Vec::new(), 1).await.unwrap().jobs[0]);
        ended.end = End::sleeping(SECOND).with_history(b"slept once".into());
        store.take(&info, vec![ended], 0).await.unwrap();
        assert!(has_history());
        sim.sleep(SECOND).await;
        // The job becomes ready in a call of its own, so that the next one has to read its row.
        store.take(&info, Vec::new(), 0).await.unwrap();
        let started = store.take(&info, Vec::new(), 1).await.unwrap().jobs.remove(0);
        assert_eq!(started.history, b"slept once");
        store.take(&info, vec![finished(&started)], 0).await.unwrap();
        assert!(!has_history());
    });
}

#[test]
fn a_plain_job_gets_a_new_push_time_while_the_clock_stands_still() {
    Sim::run(0, |sim| async move {
        let (_world, store, info) = open(&sim);
        let mut times = Vec::new();
        for _ in 0..2 {
            store.push(&info, job("a")).await.unwrap();
            let started = store.take(&info, Vec::new(), 1).await.unwrap().jobs.remove(0);
            let forgetful = JobQueue::builder("jobs").remember(SECOND, 0);
            let forgetful = formats::info(&forgetful.build(&sim, store.clone()).unwrap());
            store.take(&forgetful, vec![finished(&started)], 0).await.unwrap();
            times.push(started.pushed_at);
        }
        assert!(times[0] < times[1], "{times:?}");
    });
}

#[test]
fn plain_jobs_count_against_the_size_of_a_reply() {
    Sim::run(0, |sim| async move {
        let (_world, store, _) = open(&sim);
        let info = formats::info(&JobQueue::builder("jobs").build(&sim, store.clone()).unwrap());
        for id in 0..6 {
            store.push(&info, NewJob::new(id.to_string(), vec![0; 250_000])).await.unwrap();
        }
        assert_eq!(store.take(&info, Vec::new(), 6).await.unwrap().jobs.len(), 4);
    });
}

/// One take keeps the groups in order as it serves them, at any priority, while a take of one job asks the server.
#[test]
fn one_take_serves_groups_in_the_order_of_single_takes() {
    Sim::run(0, |sim| async move {
        let mut orders = Vec::new();
        for limit in [1, 24] {
            let (_world, store, _) = open(&sim);
            let info =
                formats::info(&JobQueue::builder("jobs").build(&sim, store.clone()).unwrap());
            let jobs = "aaabaacbadbccdaebbacdeea".chars().enumerate().map(|(i, group)| {
                let mut job = job(&i.to_string());
                job.group = Some(group.into());
                job.priority = if i < 7 { Priority::High } else { Priority::Normal };
                job
            });
            store.push_all(&info, jobs.collect()).await.unwrap();
            let mut order = Vec::new();
            for _ in 0..24 / limit {
                let taken = store.take(&info, Vec::new(), limit).await.unwrap();
                order.extend(taken.jobs.into_iter().map(|job| job.id));
            }
            assert_eq!(order.len(), 24);
            orders.push(order);
        }
        assert_eq!(orders[0], orders[1]);
    });
}
