//! A caller is dropped at every await.

use mtaio::{CancellationToken, RuntimeExt};
use mtaio_test::{Gate, WORKER, done_or_dropped, ms, survives};

use super::store::{Mode, Server};
use super::{Resource, is_free, take};

#[test]
fn a_dropped_caller_leaves_neither_a_lease_nor_a_place_in_the_queue() {
    for mode in [Mode::SlowRequest(ms(2)), Mode::SlowReply(ms(2))] {
        survives(async |rt| {
            let server = Server::new(&rt);
            let resource = Resource::default();
            let rival = server.connect().lease();
            let held = take(&rival).await;
            let user = resource.enter(held.fence());

            let store = server.connect();
            store.set(mode);
            let lease = store.lease();
            let shared = resource.clone();
            let clock = rt.clone();
            let work = async move |fence: u64| {
                let _user = shared.enter(fence);
                clock.sleep(ms(1)).await;
                Ok::<_, String>(())
            };
            let worker = rt.spawn_named(WORKER, async move {
                lease.run(work.clone()).await.unwrap().unwrap();
                take(&lease).await.release().await;
                lease.leading(&CancellationToken::new(), work)().await.unwrap();
            });

            rt.sleep(ms(15)).await;
            drop(user);
            held.release().await;
            if done_or_dropped(worker.await).is_some() {
                assert_eq!(resource.uses(), 3);
            }

            // Long enough to clean up, but too short for anything to expire.
            rt.advance(ms(50)).await;
            assert_eq!((server.waiters(), resource.users.now()), (0, 0));
            assert!(is_free(&rival).await);
        });
    }
}

#[test]
fn a_dropped_caller_does_not_let_work_run_twice() {
    survives(async |rt| {
        let store = Server::new(&rt).connect();
        store.set(Mode::SlowReply(ms(2)));
        let once = store.once();
        let begun = Gate::default();
        let work = begun.clone();
        let clock = rt.clone();
        let worker = rt.spawn_named(WORKER, async move {
            once.claim("monday").await.unwrap().unwrap().release().await.unwrap();
            let _claim = once.claim("monday").await.unwrap().unwrap();
            work.open();
            clock.sleep(ms(1)).await;
        });
        done_or_dropped(worker.await);

        rt.advance(ms(50)).await;
        let again = store.once().claim("monday").await.unwrap();
        assert!(again.is_none() || !begun.is_open(), "the work should begin at most once");
    });
}
