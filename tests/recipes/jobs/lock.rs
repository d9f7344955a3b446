//! Instances that rebuild an index, one at a time.

use std::assert_matches;

use mtaio::Runtime;
use mtaio_sim::net::Link;

use super::simulated::{
    Current, Process, call, mtaio_redis, mtaio_tokio, net, sim, simulate, sleep,
};
use crate::support::{Fault, SECOND, Service};

recipe!("docs/components/leases.md#a-distributed-lock", rebuild_index);

const INDEX: Service = Service("index");

async fn rebuild_index(fence: u64) -> anyhow::Result<()> {
    call(INDEX, fence).await
}

#[test]
fn instances_that_start_together_take_turns() {
    simulate(async || {
        mtaio_redis::start_server();
        INDEX.start_incident(Fault::Delay(20 * SECOND));
        let began = sim().now();
        for process in ["a", "b", "c"].map(|host| Process::start(host, main())) {
            process.exit().await?;
        }

        assert!(sim().now() - began >= 60 * SECOND);
        let fences = INDEX.succeeded();
        assert_matches!(fences[..], [a, b, c] if a < b && b < c, "{fences:?}");
        Ok(())
    });
}

#[test]
fn work_that_fails_or_hangs_is_an_error_and_releases_the_lease() {
    simulate(async || {
        mtaio_redis::start_server();
        for fault in [Fault::Hang, Fault::Fail, Fault::Hang] {
            INDEX.start_incident(fault);
            Process::start("a", main()).exit().await.unwrap_err();

            INDEX.recover();
            let began = sim().now();
            Process::start("b", main()).exit().await?;
            assert!(sim().now() - began < 2 * SECOND, "the lease should be free");
        }
        Ok(())
    });
}

#[test]
fn a_holder_that_is_cut_off_stops_before_the_next_one_starts() {
    simulate(async || {
        mtaio_redis::start_server();
        INDEX.hang_once();
        let holder = Process::start("a", main());
        sleep(SECOND).await;
        let waiter = Process::start("b", main());
        net().partition(["a"], ["redis"]);

        holder.exit().await.unwrap_err();
        assert_eq!(INDEX.called().len(), 1);
        waiter.exit().await
    });
}

#[test]
fn a_holder_that_stalls_gets_an_error_and_leaves_the_lease_free() {
    simulate(async || {
        mtaio_redis::start_server();
        net().set_all_links(Link::new().latency(SECOND / 1_000));
        INDEX.start_incident(Fault::Delay(20 * SECOND));
        for _ in 0..2 {
            let holder = Process::start("a", main());
            sleep(SECOND).await;
            holder.stall(12 * SECOND);
            sleep(13 * SECOND).await;
            holder.exit().await.unwrap_err();

            let began = sim().now();
            Process::start("b", main()).exit().await?;
            assert!(sim().now() - began < 21 * SECOND, "the lease should be free");
        }
        assert_eq!(INDEX.succeeded().len(), 2);
        Ok(())
    });
}
