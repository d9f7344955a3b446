//! The Redis version of `layered_cache`, on the simulated server.

#![allow(unused_imports, reason = "only the example's `main` needs some")]
#![allow(clippy::non_minimal_cfg, reason = "it disables the example's own tests")]

use std::cell::Cell;

use futures::future::join;
use mtaio_sim::redis::Redis;

use crate::support::{Fault, SECOND, Service, call, printed, simulate, sleep};

example!("layered_redis");

const QUERIES: Service = Service("the database");
const UPDATES: Service = Service("the database's connection");

thread_local!(static NAME: Cell<&'static str> = const { Cell::new("Byron") });

async fn query_database(id: u32) -> Result<Option<String>> {
    call(QUERIES, id).await?;
    Ok(Some(NAME.get().to_owned()))
}

/// Commits first, so that faults affect only the response.
async fn update_database(id: u32, name: &'static str) -> Result<()> {
    NAME.set(name);
    call(UPDATES, id).await
}

fn start(rt: &Sim) -> [Instance; 2] {
    let net = Net::new(rt);
    Redis::new(rt).listen(&net.host("redis"), 6379).unwrap();
    ["A", "B"].map(|name| {
        let host = DynNetwork::new(&net.host(&name.to_lowercase()));
        let connection = connect_to_redis(&host, &"redis://redis".parse().unwrap()).unwrap();
        Instance::new(&host, name, vec![connection]).unwrap()
    })
}

async fn assert_all_read(instances: &[Instance], name: &str) {
    for instance in instances {
        instance.show_user(7).await.unwrap();
        let read = printed(&format!("instance {} reads user 7: ", instance.name)).pop();
        assert_eq!(read.unwrap(), name, "instance {}", instance.name);
    }
}

#[test]
fn racing_renames_leave_the_name_that_is_in_the_database() {
    simulate(async |rt| {
        let instances @ [a, b] = &start(&rt);
        assert_all_read(instances, "Byron").await;
        for (number, older, newer) in [(1, "King", "Lovelace"), (3, "Noel", "Milbanke")] {
            UPDATES.inject(Fault::Delay(2 * SECOND), number..=number);
            let overtaking = async {
                sleep(SECOND).await;
                b.rename_user(7, newer).await
            };
            let (first, second) = join(a.rename_user(7, older), overtaking).await;
            first.and(second).unwrap();
            assert_all_read(instances, newer).await;
        }
    });
}

#[test]
fn reads_succeed_again_after_a_query_has_hung() {
    simulate(async |rt| {
        let instances @ [a, b] = &start(&rt);
        for name in ["King", "Lovelace"] {
            QUERIES.start_incident(Fault::Hang);
            a.rename_user(7, name).await.unwrap();
            assert!(b.show_user(7).await.is_err());

            QUERIES.recover();
            assert_all_read(instances, name).await;
        }
    });
}
