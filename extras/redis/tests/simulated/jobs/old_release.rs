//! A rolling deploy: each call runs either today's job script or that of the last release, which `.ci/code/upgrade` provides.
//!
//! Today's client calls both, so this also requires that they take the same arguments.

use std::sync::LazyLock;
use std::{env, fs};

use mtaio::cache::CacheNode;
use mtaio::{Runtime, RuntimeExt};
use mtaio_jobs::conformance::Suite;
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::{RedisNode, Script};
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

use super::World;
use super::leftovers::find_leftover;
use super::substitute::Substitute;

static OLD_SCRIPT: LazyLock<Script> = LazyLock::new(|| {
    let variable = |name| env::var(name).expect("`.ci/code/upgrade` should run this test");
    let text = fs::read_to_string(variable("MTAIO_OLD_SCRIPT")).unwrap();
    Script::new(text.leak(), variable("MTAIO_OLD_SCRIPT_SHA1").leak())
});

fn either_release(sim: &Sim, node: RedisNode) -> RedisJobs {
    let sim = sim.clone();
    let choose =
        move |script: &Script| if sim.entropy().is_multiple_of(2) { *script } else { *OLD_SCRIPT };
    RedisJobs::new(&Substitute::new(node, choose))
}

#[test]
#[ignore = "needs the script of the last release: run `.ci/code/upgrade`"]
fn both_scripts_together_follow_the_rules() {
    Sim::explore(Explore::new().seeds(0..3), |sim| async move {
        let world = World::new(&sim);
        Suite::new(&sim).check_rules(either_release(&sim, world.client())).await;
    });
}

#[test]
#[ignore = "needs the script of the last release: run `.ci/code/upgrade`"]
fn both_scripts_together_match_the_model() {
    Sim::explore(Explore::new().seeds(0..30), |sim| async move {
        let world = World::new(&sim);
        let node = world.client();
        let open = async || {
            world.restart_server();
            while node.ping().await.is_err() {
                sim.sleep(ms(10)).await;
            }
            either_release(&sim, node.clone())
        };
        Suite::new(&world.net.host("client")).steps(60).check_random(open).await;
    });
}

#[test]
#[ignore = "needs the script of the last release: run `.ci/code/upgrade`"]
fn both_scripts_together_leave_nothing_behind() {
    Sim::explore(Explore::new().seeds(0..30), |sim| async move {
        let world = World::new(&sim);
        assert_eq!(find_leftover(&sim, &world, either_release(&sim, world.client())).await, None);
    });
}
