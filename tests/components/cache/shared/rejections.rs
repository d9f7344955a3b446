//! A node that rejects reads as well as writes counts as down.

use mtaio::RuntimeExt;
use mtaio::cache::{Link, NodeFaults};
use mtaio_sim::Sim;
use mtaio_test::ms;

use crate::cache::shared::picky::Picky;
use crate::cache::shared::replays::{HOUR, REPLAY, SECOND, builder, cache, fill, values};

#[test]
fn removals_outlast_a_rejection_that_begins_or_ends_at_any_point_of_their_replay() {
    // The first round begins after a second.
    let times = (990..1_100).step_by(5);
    for (start, end) in times.flat_map(|time| [(time, 30_000), (0, time)]) {
        Sim::run(0, |rt| async move {
            let nodes @ [node] = &Picky::new(&rt);
            let [remover, reader] = [(); 2].map(|()| cache(&rt, nodes));
            fill(&remover).await;
            node.node.set_link(Link::Down);
            remover.remove(&0).await.unwrap_err();
            remover.invalidate_tag("one").await.unwrap_err();
            node.node.set_link(Link::Up);
            node.node.set_faults(NodeFaults::new().latency(ms(10), ms(10))).unwrap();

            rt.sleep(ms(start)).await;
            node.deny_all(true);
            rt.sleep(ms(end - start)).await;
            node.deny_all(false);

            rt.sleep(REPLAY).await;
            assert_eq!(values(&reader).await, [None, None, Some(7)], "from {start} to {end} ms");
        });
    }
}

#[test]
fn a_replay_after_a_rejection_spares_later_writes() {
    Sim::run(0, |rt| async move {
        let nodes @ [node] = &Picky::new(&rt);
        let [remover, writer] = [(); 2].map(|()| cache(&rt, nodes));
        fill(&remover).await;
        node.deny_all(true);
        remover.remove_many(&[0, 2]).await.unwrap_err();
        rt.sleep(ms(30_500)).await;
        node.deny_all(false);

        writer.insert(&2, &8).await.unwrap();
        rt.sleep(REPLAY).await;
        assert_eq!(values(&writer).await, [None, Some(7), Some(8)]);
    });
}

#[test]
fn wrong_credentials_keep_the_replay_running_until_they_are_corrected() {
    Sim::run(0, |rt| async move {
        let nodes = Picky::new(&rt);
        let remover = builder(&nodes).default_ttl(100 * SECOND).build(&rt).unwrap();
        nodes[0].deny_all(true);
        remover.remove(&0).await.unwrap_err();

        rt.sleep(HOUR).await;
        assert_eq!(remover.stats().removals_pending, 1);
        nodes[0].deny_all(false);
        rt.sleep(REPLAY).await;
        assert_eq!(nodes[0].calls_within(&rt, HOUR).await, 0);
        remover
    });
}
