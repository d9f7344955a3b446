//! A score that changes faster than its client can receive it.

use crate::support::{Fault, MINUTE, SECOND, Service};

recipe!("examples/recipes/stream_latest_value.rs", send);

const CLIENT: Service = Service("client");

async fn send(rt: &impl Runtime, points: u32) -> anyhow::Result<()> {
    _send(rt, points).await?;
    CLIENT.call_on(rt, points.into()).await
}

#[test]
fn a_slow_client_skips_values_but_gets_the_last() {
    main().unwrap();
    assert_eq!(CLIENT.succeeded(), [0, 3, 6, 9, 10]);
}

#[test]
fn a_client_that_fails_or_stalls_catches_up_when_it_reconnects() {
    mtaio_sim::Sim::run(0, async |rt| {
        let score = Observable::new(0);
        for (points, fault) in [(1, Fault::Hang), (2, Fault::Fail), (3, Fault::Hang)] {
            CLIENT.start_incident(fault);
            let session = timeout(&rt, MINUTE, forward(&rt, score.watch())).await;
            session.expect("the session should end").unwrap_err();

            score.set(points);
            CLIENT.recover();
            timeout(&rt, MINUTE, forward(&rt, score.watch())).await.unwrap_err();
            assert_eq!(CLIENT.succeeded().last(), Some(&points.into()));
        }
    });
}

#[test]
fn a_client_that_stalls_and_leaves_does_not_hold_up_another() {
    mtaio_sim::Sim::run(0, async |rt| {
        CLIENT.hang_once();
        let score = Observable::new(0);
        let leaving = timeout(&rt, 2 * SECOND, forward(&rt, score.watch()));
        let staying = forward(&rt, score.watch());
        let feed = async {
            for points in 1..=3 {
                rt.sleep(SECOND).await;
                score.set(points);
            }
            drop(score);
        };

        let (left, stayed, ()) = futures::join!(leaving, staying, feed);
        left.unwrap_err();
        stayed.unwrap();
        assert_eq!(CLIENT.succeeded(), [0, 1, 2, 3]);
    });
}
