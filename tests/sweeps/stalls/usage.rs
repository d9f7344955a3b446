//! A request handler that pushes a job.

use mtaio::RuntimeExt;

use super::{World, node, outcomes};
use crate::jobs::simulated::{Current, Process, mtaio_redis, mtaio_tokio, simulate, store};
use crate::support::{MINUTE, SECOND};

recipe!("examples/recipes/serverless_push.rs");

#[test]
fn the_program_pushes_one_job_per_user() {
    simulate(async || {
        mtaio_redis::start_server();
        for _ in 0..2 {
            Process::start("api", main()).exit().await?;
        }

        let jobs: Jobs =
            Jobs::builder(&crate::jobs::simulated::sim(), store()).declare::<Welcome>().build()?;
        assert_eq!(stored(&jobs).await, 1);
        Ok(())
    });
}

#[test]
fn the_first_push_after_a_freeze_can_fail_and_the_handler_retries_it() {
    outcomes(async |world| {
        let jobs = connect(&world);
        sign_up(&world.api, &jobs, "ada").await.unwrap();

        freeze_and_drop_the_connection(&world).await;
        assert!(jobs.push(&Welcome("bea".to_owned())).await.is_err());
        sign_up(&world.api, &jobs, "bea").await.unwrap();

        for user in ["cy", "dee"] {
            freeze_and_drop_the_connection(&world).await;
            sign_up(&world.api, &jobs, user).await.unwrap();
        }
        assert_eq!(stored(&jobs).await, 4);
    });
}

#[test]
fn a_stall_during_a_push_creates_one_job() {
    outcomes(async |world| {
        let jobs = connect(&world);
        sign_up(&world.api, &jobs, "ada").await.unwrap();

        let api = world.api.clone();
        let queue = jobs.clone();
        let request = world.api.spawn(async move { sign_up(&api, &queue, "bea").await });
        world.rt.sleep(SECOND / 2_000).await;
        world.api.stall(MINUTE);

        request.await.unwrap().unwrap();
        assert_eq!(stored(&jobs).await, 2);
    });
}

fn connect(world: &World) -> Jobs {
    let store = ::mtaio_redis::jobs::RedisJobs::new(&node().connect(&world.api).unwrap());
    Jobs::builder(&world.api, store).declare::<Welcome>().build().unwrap()
}

async fn stored(jobs: &Jobs) -> u64 {
    jobs.queue::<Welcome>().unwrap().counts().await.unwrap().waiting
}

/// Returns as the freeze ends. The server's side has forgotten the connection, without a reset.
/// That happens too late for TCP keepalive to notice.
async fn freeze_and_drop_the_connection(World { rt, net, redis, api }: &World) {
    api.stall(10 * MINUTE);
    rt.sleep(10 * MINUTE - 10 * SECOND).await;
    net.partition(["api"], ["redis"]);
    redis.listen(&net.host("redis").restart(), 6379).unwrap();
    net.heal();
    rt.sleep(10 * SECOND).await;
}
