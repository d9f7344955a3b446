//! Bulk actions that name the count that their caller has confirmed.

use std::sync::Arc;
use std::time::Duration;

use mtaio_jobs::{FileStore, MemoryStore};
use mtaio_redis::RedisNode;
use mtaio_redis::jobs::RedisJobs;
use mtaio_runtime::{DynRuntime, Runtime};
use mtaio_sim::Sim;
use mtaio_test::TempDir;
use mtaio_test::redis::Server;
use mtaio_tokio::Tokio;

use super::{admin_of, confirmed, error, give_up_on_all, post, queue};

mtaio_test::on_every_runtime!(seeds = 10; only_counted_jobs_change_in_memory);

async fn only_counted_jobs_change_in_memory<R: Runtime>(rt: R) {
    confirmed::check(DynRuntime::new(&rt), Arc::new(MemoryStore::new())).await;
}

#[tokio::test]
async fn only_counted_jobs_change_in_a_file() {
    let folder = TempDir::new();
    let store = FileStore::open(folder.join("jobs")).unwrap();
    confirmed::check(DynRuntime::new(&Tokio::current().unwrap()), Arc::new(store)).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn only_counted_jobs_change_on_a_real_redis() {
    const PATIENCE: Duration = Duration::from_mins(1);
    let rt = Tokio::current().unwrap();
    let server = Server::start();
    let node = RedisNode::builder(server.url().parse().unwrap());
    let node = node.timeout(PATIENCE).connect_timeout(PATIENCE).connect(&rt).unwrap();
    confirmed::check(DynRuntime::new(&rt), Arc::new(RedisJobs::new(&node))).await;
}

#[test]
fn a_count_from_before_the_process_started_spares_newer_jobs() {
    Sim::run(0, async |rt| {
        let mails = queue(&rt, "mails");
        mails.push(&String::new()).await.unwrap();
        give_up_on_all(&mails).await;
        let admin = admin_of(&mails).allow_actions().build().unwrap();

        for ago in ["60", "1e19"] {
            let path = format!("/queues/mails/bulk/remove?state=dead&counted_ago={ago}");
            let (_, reply) = post(&admin, &path).await;
            assert_eq!(reply["bulk"]["total"], 0, "{reply}");
        }
    });
}

#[test]
fn an_invalid_count_is_rejected() {
    Sim::run(0, async |rt| {
        let admin = admin_of(&queue(&rt, "mails")).allow_actions().build().unwrap();
        for (name, value, expected) in [
            ("counted", "", "a value"),
            ("counted", "-1", "a whole number of 0 or more"),
            ("counted_ago", "", "a value"),
            ("counted_ago", "-1", "0 or more seconds"),
            ("counted_ago", "NaN", "0 or more seconds"),
            ("counted_ago", "inf", "0 or more seconds"),
        ] {
            let path = format!("/queues/mails/bulk/remove?state=dead&{name}={value}");
            let message = format!("invalid `{name}`: {value:?}, expected {expected}");
            assert_eq!(post(&admin, &path).await, error(400, &message));
        }
    });
}
