//! How costs grow with the number of groups and of waiting jobs, and off the fast path.

use crate::load::{Shape, cpu_micros, cycle, fill, server_cpu_micros};
use crate::store::{Kind, Store};
use crate::table::Row;
use crate::{Options, Outcome};

pub(crate) async fn groups(options: &Options, kind: Kind) -> Outcome<Vec<Row>> {
    let names: Vec<String> = (0..10_000).map(|group| format!("tenant {group}")).collect();
    let stores = [Store::start(kind).await?, Store::start(kind).await?];
    let all_and_one = [&names[..], &names[..1]];
    for (store, groups) in stores.iter().zip(all_and_one) {
        fill(&store.queue, 2 * names.len() as u64, Shape::Groups(groups)).await?;
    }
    // Each round pushes to the groups that have just had their turn, so all groups keep a job.
    let mut rotated = all_and_one.map(<[String]>::to_vec);
    let round = async |side: usize| {
        let (store, groups) = (&stores[side], &mut rotated[side]);
        let cost = store.measure(cycle(&store.queue, kind.jobs(), Shape::Groups(groups))).await;
        let served = kind.jobs() as usize % groups.len();
        groups.rotate_left(served);
        cost
    };
    let [many, one] = options.rounds(round).await?;
    let row = Row::new("CPU µs per job, 10,000 groups", cpu_micros(&many));
    Ok(vec![row.against("one group", cpu_micros(&one))])
}

pub(crate) async fn backlog(options: &Options, kind: Kind) -> Outcome<Vec<Row>> {
    let stores = [Store::start(kind).await?, Store::start(kind).await?];
    for (store, waiting) in stores.iter().zip([200_000, 2_000]) {
        fill(&store.queue, waiting, Shape::Plain).await?;
    }
    let round = async |side: usize| {
        stores[side].measure(cycle(&stores[side].queue, kind.jobs(), Shape::Plain)).await
    };
    let [large, small] = options.rounds(round).await?;
    let row = Row::new("CPU µs per job, 200,000 waiting", cpu_micros(&large));
    Ok(vec![row.against("2,000 waiting", cpu_micros(&small))])
}

/// The same plain jobs, in a Redis queue that has left its fast path and in one that hasn't.
pub(crate) async fn slow_path(options: &Options) -> Outcome<Vec<Row>> {
    let kind = Kind::Redis;
    let stores = [Store::start(kind).await?, Store::start(kind).await?];
    stores[0].queue.pause().await?;
    stores[0].queue.resume().await?;

    let round = async |side: usize| {
        stores[side].measure(cycle(&stores[side].queue, kind.jobs(), Shape::Plain)).await
    };
    let [slow, fast] = options.rounds(round).await?;
    let row = Row::new("server CPU µs per job, after one pause", server_cpu_micros(&slow));
    Ok(vec![row.against("never paused", server_cpu_micros(&fast))])
}
