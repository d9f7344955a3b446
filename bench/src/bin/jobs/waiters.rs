//! What calls to `wait` cost a busy queue.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures::future::{Either, join_all, pending, select};

use crate::load::{Shape, cycle, per_second};
use crate::plain_load::payload;
use crate::store::{Kind, Store};
use crate::table::{Row, Target};
use crate::{Options, Outcome};

const WAITERS: usize = 1_000;

/// A round spans several polls.
const MIN_TIME: Duration = Duration::from_secs(2);

/// The jobs that are waited for never end, so every poll has to look at all of them.
pub(crate) async fn rate(options: &Options, kind: Kind) -> Outcome<Vec<Row>> {
    let store = Store::start(kind).await?;
    let (queue, payload, day) = (&store.queue, payload(0), Duration::from_secs(86_400));
    let ids: Vec<_> = (0..WAITERS).map(|job| format!("awaited {job}")).collect();
    queue.push_all(ids.iter().map(|id| queue.push(&payload).id(id).delay(day))).await?;
    let work = async || {
        let (began, mut jobs) = (Instant::now(), 0);
        while began.elapsed() < MIN_TIME {
            jobs += cycle(queue, kind.jobs(), Shape::Plain).await?;
        }
        Ok(jobs)
    };
    let round = async |side: usize| {
        let waiting = async {
            let ended =
                join_all(ids.iter().take([WAITERS, 0][side]).map(|id| queue.wait(id))).await;
            if ended.is_empty() { pending().await } else { ended }
        };
        match select(pin!(store.measure(work())), pin!(waiting)).await {
            Either::Left((cost, _)) => cost,
            Either::Right((ended, _)) => {
                Err(format!("the waiters ended: {:?}", ended.first()).into())
            }
        }
    };
    let [many, none] = options.rounds(round).await?;
    let row = Row::new(format!("jobs per second, {WAITERS} waiters"), per_second(&many));
    Ok(vec![row.against("none", per_second(&none)).target(Target::AtLeast(0.8))])
}
