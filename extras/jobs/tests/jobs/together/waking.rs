//! The calls that let one job wait for others.

use mtaio_jobs::{Job, JobExt, JobState};

use super::{Handled, MINUTE, SECOND, World, push};

pub(crate) async fn ending_a_snooze_ends_no_other_delay(world: &World) {
    let queue = world.queue(|queue| queue);
    for value in ["snoozes", "sleeps", "fails"] {
        push(&queue, value).await;
    }
    queue.push(&String::new()).id("later").delay(MINUTE).await.unwrap();
    let handler = |job: Job<String>| -> Handled<'_> {
        Box::pin(async move {
            match job.as_str() {
                "snoozes" => Err(job.snooze(MINUTE).into()),
                "sleeps" => Ok(job.sleep("nap", MINUTE).await?),
                _ => anyhow::bail!("planted"),
            }
        })
    };
    world.beside(&queue, 3, &handler, world.sleep(SECOND)).await;

    let ids = ["snoozes", "sleeps", "fails", "later", "unknown", ""];
    for id in ids {
        assert_eq!(queue.end_snooze(id).await.unwrap(), id == "snoozes", "{id}");
    }
    let states: Vec<_> = queue.statuses(ids).await.unwrap().iter().map(|job| job.state).collect();
    use JobState::{Delayed, Unknown, Waiting};
    assert_eq!(states, [Waiting, Delayed, Delayed, Delayed, Unknown, Unknown]);
}

pub(crate) async fn statuses_keep_the_order_of_their_ids(world: &World) {
    let queue = world.queue(|queue| queue);
    push(&queue, "7").await;
    push(&queue, "1001").await;
    let mut ids = vec![String::new(), "7".to_owned(), "x".repeat(201)];
    ids.extend((0..1_010).map(|id| id.to_string()));

    let statuses = queue.statuses(&ids).await.unwrap();
    assert!(statuses.iter().map(|job| &job.id).eq(&ids));
    let known = statuses.iter().filter(|job| job.payload.is_some());
    assert!(known.map(|job| &job.id).eq(["7", "7", "1001"]));
    assert_eq!(queue.statuses([""; 0]).await.unwrap(), []);
}
