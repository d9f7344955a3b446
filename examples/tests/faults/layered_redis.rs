//! The Redis version of `layered_cache`, on the simulated server.

#![allow(unused_imports, reason = "only the example's `main` needs some")]
#![allow(clippy::non_minimal_cfg, reason = "it disables the example's own tests")]

#[allow(clippy::duplicate_mod, reason = "it tests the example of its parent module")]
#[path = "renames.rs"]
mod renames;

use mtaio_sim::redis::Redis;

use self::renames::{query_database, update_database};
use crate::support::{MINUTE, SECOND, printed, simulate, sleep};

example!("layered_redis");

async fn start(rt: &Sim) -> [Instance; 2] {
    start_on(rt, &Net::new(rt)).await
}

/// Starts two instances, which have both cached the name.
async fn start_on(rt: &Sim, net: &Net) -> [Instance; 2] {
    Redis::new(rt).listen(&net.host("redis"), 6379).unwrap();
    let instances = ["A", "B"].map(|name| {
        let host = DynNetwork::new(&net.host(&name.to_lowercase()));
        let connection = connect_to_redis(&host, &"redis://redis".parse().unwrap()).unwrap();
        Instance::new(&host, name, vec![connection]).unwrap()
    });
    assert_all_read(&instances, "Byron").await;
    instances
}

async fn assert_all_read(instances: &[Instance], name: &str) {
    sleep(SECOND).await; // Invalidations are still in flight.
    for instance in instances {
        instance.show_user(7).await.unwrap();
        let read = printed(&format!("instance {} reads user 7: ", instance.name)).pop();
        assert_eq!(read.unwrap(), name, "instance {}", instance.name);
    }
}

#[test]
fn reads_use_the_database_while_redis_is_unreachable() {
    simulate(async |rt| {
        let net = Net::new(&rt);
        let instances = start_on(&rt, &net).await;
        for name in ["King", "Lovelace"] {
            net.partition(["b"], ["redis"]);
            instances[0].rename_user(7, name).await.unwrap();
            sleep(MINUTE).await;
            assert_all_read(&instances, name).await;

            net.heal();
            sleep(MINUTE).await;
            assert_all_read(&instances, name).await;
        }
    });
}

#[test]
fn a_shutdown_reports_a_removal_that_redis_has_missed() {
    simulate(async |rt| {
        let net = Net::new(&rt);
        let [a, _] = start_on(&rt, &net).await;
        net.partition(["a"], ["redis"]);

        assert!(a.rename_user(7, "Lovelace").await.is_err());
        assert!(a.shutdown().await.is_err());
    });
}
