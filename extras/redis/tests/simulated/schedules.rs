//! Schedules on several instances, with their jobs in the simulated Redis.

use std::sync::Mutex;
use std::time::Duration;

use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::{Job, JobQueue, Overlap};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_sim::redis::Redis;

const MINUTE: Duration = Duration::from_mins(1);

#[test]
fn one_of_five_instances_runs_each_job() {
    Sim::run(0, |rt| async move {
        let (net, redis) = (Net::new(&rt), Redis::new(&rt));
        redis.listen(&net.host("redis"), 6379).unwrap();
        let queue = |instance: usize| -> JobQueue<String> {
            let host = net.host(&format!("api {instance}"));
            let connect = async move |to: Address| host.connect(&to.to_string()).await;
            let node =
                RedisNode::builder(Endpoint::new("redis", 6379)).build(&rt, connect).unwrap();
            JobQueue::builder("reports").build(&rt, RedisJobs::new(&node)).unwrap()
        };
        let start = |instance| {
            let schedule = queue(instance).schedule("*/10 * * * *", "often", |_| String::new());
            schedule.overlap(Overlap::Queue).start().unwrap()
        };
        rt.sleep(MINUTE).await;
        let instances: Vec<_> = (0..5).map(start).collect();
        rt.sleep(20 * MINUTE).await;
        drop(instances);
        // The runs at 0:30, 0:40 and 0:50 are missed.
        rt.sleep(35 * MINUTE).await;
        let _instances: Vec<_> = (0..5).map(start).collect();
        rt.sleep(10 * MINUTE).await;

        let (reports, stop, ids) = (queue(5), CancellationToken::new(), Mutex::new(Vec::new()));
        let run = reports.run(2, async |job: Job<String>| {
            let mut ids = ids.lock().unwrap();
            ids.push(job.id().to_owned());
            if ids.len() == 6 {
                stop.cancel();
            }
            Ok::<(), String>(())
        });
        assert_eq!(run.until(&stop).await.succeeded, 6);
        assert_eq!(reports.counts().await.unwrap().jobs(), 0);
        let expected = ["00:10", "00:20", "00:30", "00:40", "00:50", "01:00"];
        let expected = expected.map(|time| format!("often 2025-01-01T{time}:00Z"));
        assert_eq!(*ids.lock().unwrap(), expected);
    });
}
