//! What a consumer does, or how late it does it, is not held against the source.

use futures::FutureExt;
use mtaio::policy::Policy;
use mtaio_sim::Sim;

use super::*;

/// Opens a stream, asks for its second item once, and then does something else for a second.
async fn abandon_a_wait(rt: &Sim, script: Script) -> Reply {
    let policy = Policy::builder(rt).idle_timeout(ms(50)).build().unwrap();
    let mut reply = Server::new(rt).call(&policy, &[script]).await.unwrap();
    assert_eq!(reply.next().await, Some(Ok(1)));
    assert_eq!(reply.next().now_or_never(), None);
    rt.sleep(ms(1_000)).await;
    reply
}

#[test]
fn a_consumer_that_returns_late_to_a_wait_causes_no_idle_timeout() {
    Sim::run(0, async |rt| {
        // The item takes two reads, and the second can't start until the consumer is back.
        let mut reply = abandon_a_wait(&rt, &[Item(1), Wait(10), Wait(10), Item(2)]).await;
        assert_eq!(read(&mut reply).await, (vec![2], None));
    });
}

#[test]
fn a_source_that_stalls_while_its_consumer_is_away_times_out() {
    Sim::run(0, async |rt| {
        for (script, after) in [(STALLS, 0), (&[Item(1), Wait(10), Hang], 50)] {
            let mut reply = abandon_a_wait(&rt, script).await;
            let began = rt.now();
            assert!(read(&mut reply).await.1.unwrap().elapsed().is_some());
            assert_eq!(rt.now() - began, ms(after));
        }
    });
}

#[test]
fn activity_without_an_item_does_not_extend_the_idle_timeout() {
    Sim::run(0, async |rt| {
        let policy = Policy::builder(&rt).idle_timeout(ms(50)).build().unwrap();
        let scripts: [Script; 2] = [
            &[Item(1), Wait(20), Wait(20), Wait(20), Item(2)],
            &[Item(1), Wait(50), Wait(50), Item(2)],
        ];
        for script in scripts {
            let mut reply = Server::new(&rt).call(&policy, &[script]).await.unwrap();
            let (began, (items, error)) = (rt.now(), read(&mut reply).await);
            assert_eq!((items, error.is_some(), rt.now() - began), (vec![1], true, ms(50)));
        }
    });
}

#[test]
fn a_last_resort_stream_lifts_only_the_ejection_that_it_began_in() {
    Sim::run(0, async |rt| {
        for is_ejected_again in [false, true] {
            let (server, endpoints) =
                (Server::new(&rt), Endpoints::in_order([0]).build(&rt).unwrap());
            let policy = Policy::builder(&rt).build().unwrap();
            let stats = || endpoints.stats().endpoints.remove(0);
            let eject = async |ejections| {
                while stats().ejections < ejections {
                    server.call_at(&endpoints, &policy, &[&[Fail]]).await.unwrap_err();
                }
            };
            eject(1).await;
            let reply = server.call_at(&endpoints, &policy, &[STALLS]).await.unwrap();
            if is_ejected_again {
                rt.sleep(ms(60_000)).await;
                eject(2).await;
            }
            drop(reply);
            assert_eq!((stats().is_ejected, stats().in_flight), (is_ejected_again, 0));
        }
    });
}
