//! Actions that would do more than their caller expects.

use mtaio_jobs::{GiveUp, Job, JobExt, JobQueue, JobState, MemoryStore};
use mtaio_runtime::Runtime;
use mtaio_sim::Sim;

use super::{admin_of, changed, post, queue, try_get};

#[test]
fn an_action_without_filters_rejects_them() {
    Sim::run(0, async |rt| {
        let mails = queue(&rt, "mails");
        mails.push(&String::new()).id("1").await.unwrap();
        let admin = admin_of(&mails).allow_actions().build().unwrap();
        let actions = "resume pause groups/ada/resume groups/ada/pause jobs/1/retry jobs/1/restart \
            jobs/1/cancel jobs/1/remove jobs/1/run_now schedules/daily/trigger bulk/stop";
        let queries = "group=acme group= group Group=a %67roup=a group%5B%5D=a token=1&key=a id=1 \
            state=dead error=a error_pattern=a delay_reason=snoozed spread_over=1 limit=1 \
            search=a counted=1 counted_ago=1";
        for action in actions.split(' ') {
            for query in queries.split(' ') {
                let path = format!("/queues/mails/{action}?{query}");
                assert_eq!(post(&admin, &path).await.0, 400, "{path}");
            }
        }
        let counts = mails.counts().await.unwrap();
        assert_eq!((counts.is_paused, counts.blocked_groups, counts.waiting), (false, 0, 1));
        assert_eq!(try_get(&admin, "/overview?group=acme").await.0, 400);

        let (_, reply) = post(&admin, "/queues/mails/pause?group=acme").await;
        assert!(reply["error"].as_str().unwrap().contains("use `groups/{group}/pause`"), "{reply}");
        assert_eq!(post(&admin, "/queues/mails/pause?token=1").await, changed(true));
    });
}

/// Returns a queue whose job `1` was charged and cancelled, and has died before its refund.
pub(super) async fn dead_compensation(rt: &impl Runtime) -> JobQueue<String> {
    let refund = async |_: Job<String>| Err::<(), _>(GiveUp::new("the refund failed"));
    let orders = JobQueue::builder("orders").on_cancel(refund);
    let orders = orders.build(rt, MemoryStore::new()).unwrap();
    let fulfill = async |job: Job<String>| -> anyhow::Result<()> {
        job.step("charge", async |_| anyhow::Ok(1)).await?;
        Err(GiveUp::new("out of stock").into())
    };
    orders.push(&String::new()).id("1").await.unwrap();
    orders.run(1, fulfill).until_idle().await.into_result().unwrap();
    orders.cancel("1").await.unwrap();
    orders.run(1, fulfill).until_idle().await.into_result().unwrap();
    orders
}

#[test]
fn a_dead_compensation_is_not_restarted() {
    Sim::run(0, async |rt| {
        let orders = dead_compensation(&rt).await;
        let admin = admin_of(&orders).allow_actions().build().unwrap();
        let (status, reply) = post(&admin, "/queues/orders/jobs/1/restart").await;
        assert_eq!(status, 409);
        assert!(reply["error"].as_str().unwrap().contains("retry it instead"), "{reply}");
        let order = orders.status("1").await.unwrap();
        assert_eq!((order.state, order.steps.len()), (JobState::Dead, 1));
    });
}
