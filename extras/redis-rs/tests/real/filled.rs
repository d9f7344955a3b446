//! Full clusters of Redis and of Valkey. They need `redis-server`.

#[path = "../../../redis/tests/common/full/mod.rs"]
mod scenarios;

use mtaio_test::redis::{Cluster, IS_VALKEY};

use self::scenarios::Deployment;
use crate::common::hosts::{on_tokio, watched};
use crate::{connect_to, node_with};

macro_rules! on_clusters {
    ($($module:ident::$scenario:ident,)+) => {
        /// The scenarios share a cluster, which takes seconds to start.
        fn run_all() {
            let cluster = Cluster::start(3);
            on_tokio(async |on| {
                let node = node_with(&on, connect_to(&cluster).await).await;
                $(
                    println!("{}", stringify!($scenario));
                    let servers = &cluster.0;
                    let deployment = Deployment { on: &on, node: node.clone(), servers };
                    Box::pin(scenarios::$module::$scenario(deployment)).await;
                    reset(&cluster);
                )+
            });
        }
    };
}

scenarios::with_scenarios!(on_clusters);

fn reset(cluster: &Cluster) {
    for server in &cluster.0 {
        let commands =
            ["CONFIG SET maxmemory 0", "CONFIG SET maxmemory-policy noeviction", "FLUSHALL SYNC"];
        assert_eq!(server.say_all(&commands), ["+OK"; 3]);
    }
}

#[test]
#[ignore = "needs redis-server"]
fn the_scenarios_pass_on_a_redis_cluster() {
    watched("the_scenarios_pass_on_a_redis_cluster", run_all);
}

#[test]
#[ignore = "needs redis-server"]
fn the_scenarios_pass_on_a_valkey_cluster() {
    watched("the_scenarios_pass_on_a_valkey_cluster", || {
        IS_VALKEY.set(true);
        run_all();
    });
}
