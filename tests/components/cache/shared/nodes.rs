//! The in-memory node, the fault-injecting node, and invalidations.

use std::assert_matches;
use std::panic::AssertUnwindSafe;
use std::task::Context;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use mtaio::cache::{
    CacheNode, FaultNode, Invalidation, Invalidations, Link, MemoryNode, NodeError, NodeFaults,
};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{first_seeds, in_virtual_time, ms, on_every_runtime, panicking_waker};

on_every_runtime!(seeds = 10; clients_receive_each_others_invalidations);

in_virtual_time!(seeds = 10; a_node_holds_bytes);

async fn a_node_holds_bytes<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
    assert_eq!(node.get(b"").await.ok(), Some(None));
    node.insert(b"", b"", None).await.expect("`insert` should succeed");
    node.insert(b"a:1", b"one", None).await.expect("`insert` should succeed");
    node.insert(b"a:2", &[0, 255], Some(ms(20))).await.expect("`insert` should succeed");
    node.insert(b"b:1", b"three", None).await.expect("`insert` should succeed");
    let got = node.get_many(&[b"a:2", b"x", b"", b"a:1"]).await.expect("`get_many` should succeed");
    assert_eq!(got, [Some(vec![0, 255]), None, Some(vec![]), Some(b"one".to_vec())]);

    rt.sleep(ms(30)).await;
    assert_eq!(node.get(b"a:2").await.ok(), Some(None));
    assert_eq!(node.remove(b"a:2").await.ok(), Some(false));
    assert_eq!(node.remove(b"b:1").await.ok(), Some(true));
    node.insert(b"b:1", b"again", None).await.expect("`insert` should succeed");
    node.insert(b"a:1", b"", Some(Duration::ZERO)).await.expect("`insert` should succeed");
    assert_eq!(node.get(b"a:1").await.ok(), Some(None), "a TTL of zero should store nothing");

    node.insert(b"a:1", b"one", None).await.expect("`insert` should succeed");
    node.clear(b"a:").await.expect("`clear` should succeed");
    let left = node.get_many(&[b"a:1", b"b:1", b""]).await.expect("`get_many` should succeed");
    assert_eq!(left, [None, Some(b"again".to_vec()), Some(vec![])]);
    node.clear(b"").await.expect("`clear` should succeed");
    assert_eq!(node.stats().len, 0);
    node.ping().await.expect("`ping` should succeed");

    let put = async |expected: Option<&'static [u8]>, value: &'static [u8]| {
        node.insert_if(b"key", expected, value, Some(ms(300)))
            .await
            .expect("`insert_if` should succeed")
    };
    assert!(!put(Some(b"one"), b"two").await);
    assert!(put(None, b"one").await);
    assert!(!put(None, b"two").await);
    assert!(!put(Some(b"on"), b"two").await);
    assert!(put(Some(b"one"), b"two").await);
    assert_eq!(node.get(b"key").await.ok().flatten().as_deref(), Some(&b"two"[..]));
    rt.sleep(ms(301)).await;
    assert_eq!(node.get(b"key").await.ok(), Some(None), "the value should have expired");

    let too_large = node.insert(b"key", &vec![0; 1 << 20], None).await;
    assert_matches!(too_large, Err(NodeError::TooLarge { .. }));
}

/// If the waker of a listener panics, the other listeners still get the change.
#[test]
fn a_listener_that_panics_hides_no_change() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let mut rude = node.client().invalidations(10).unwrap();
        let mut other = node.client().invalidations(10).unwrap();
        let waker = panicking_waker();
        assert!(rude.poll_next_unpin(&mut Context::from_waker(&waker)).is_pending());
        let insertion = AssertUnwindSafe(node.insert(b"ada", b"36", None)).catch_unwind();
        assert!(insertion.await.is_err(), "the waker's panic should reach the caller");
        let changed = Invalidation::Key((*b"ada").into());
        assert_eq!(other.next().now_or_never(), Some(Some(changed.clone())));
        assert_eq!(rude.next().now_or_never(), Some(Some(changed)));
    });
}

async fn clients_receive_each_others_invalidations<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
    let other = node.client();
    let mut told = other.invalidations(10).expect("valid settings");
    let same = other.clone();
    let mut next = move || told.next().now_or_never().flatten();
    let key = |key: &[u8]| Some(Invalidation::Key(key.into()));
    let mut back = node.invalidations(10).expect("valid settings");

    same.insert(b"own", b"1", None).await.expect("`insert` should succeed");
    same.remove(b"own").await.expect("`remove` should succeed");
    same.clear(b"").await.expect("`clear` should succeed");
    assert_eq!(next(), None, "a client should not receive its own changes");
    let heard = [(); 3].map(|()| back.next().now_or_never().flatten());
    assert_eq!(
        heard,
        [Some(Invalidation::All), None, None],
        "`All` should replace earlier invalidations"
    );
    node.insert(b"a", b"1", None).await.expect("`insert` should succeed");
    node.remove(b"b").await.expect("`remove` should succeed");
    assert!(node.insert_if(b"c", None, b"1", None).await.expect("`insert_if` should succeed"));
    assert!(!node.insert_if(b"c", None, b"1", None).await.expect("`insert_if` should succeed"));
    assert_eq!([next(), next(), next(), next()], [key(b"a"), key(b"b"), key(b"c"), None]);
    node.clear(b"a").await.expect("`clear` should succeed");
    assert_eq!([next(), next()], [Some(Invalidation::All), None]);
}

#[test]
fn invalidations_are_bounded_and_end() {
    let (invalidator, mut told) = Invalidations::channel(3).unwrap();
    let mut next = move || told.next().now_or_never();
    for number in 0..4_u8 {
        invalidator.key([number]);
    }
    invalidator.key([9]);
    assert_eq!(next(), Some(Some(Invalidation::All)), "an overflow should invalidate everything");
    assert_eq!(next(), Some(Some(Invalidation::Key([9].into()))));
    assert_eq!(next(), None);
    invalidator.key([1]);
    invalidator.all();
    invalidator.lost();
    assert_eq!(next(), Some(Some(Invalidation::All)));
    let clone = invalidator.clone();
    drop(invalidator);
    assert_eq!(next(), Some(Some(Invalidation::Lost)));
    assert_eq!(next(), None);
    drop(clone);
    assert_eq!(next(), Some(Some(Invalidation::Lost)), "a dropped sender should report `Lost`");
    assert_eq!([next(), next()], [Some(None), Some(None)]);
    drop(next);

    let (invalidator, told) = Invalidations::channel(3).unwrap();
    assert!(!invalidator.is_closed());
    drop(told);
    assert!(invalidator.is_closed());
    invalidator.key([1]);
}

#[test]
fn an_invalidation_wakes_its_waiter() {
    Sim::explore(Explore::new().seeds(first_seeds(50)), |rt| async move {
        let (invalidator, told) = Invalidations::channel(8).unwrap();
        let reader = rt.spawn(told.count());
        let tellers = [0, 1].map(|teller: u8| {
            let (rt, invalidator) = (rt.clone(), invalidator.clone());
            rt.clone().spawn(async move {
                for number in 0..4 {
                    invalidator.key([teller, number]);
                    rt.yield_now().await;
                }
            })
        });
        drop(invalidator);
        for teller in tellers {
            teller.await.unwrap();
        }
        assert_eq!(reader.await.unwrap(), 9);
    });
}

#[test]
fn faults_occur_at_the_configured_rate() {
    Sim::run(7, |rt| async move {
        let memory = MemoryNode::new(&rt, 1 << 20).unwrap();
        let faults = NodeFaults::new().errors(0.2).lost_requests(0.1).lost_replies(0.1);
        let node = FaultNode::new(&rt, memory, faults).unwrap();
        let (mut errors, mut silent) = (0, 0);
        for number in 0..2_000_u32 {
            let key = number.to_be_bytes();
            match timeout(&rt, ms(1), node.insert(&key, b"1", None)).await {
                Ok(answer) => errors += u32::from(answer.is_err()),
                Err(_) => silent += 1,
            }
        }
        assert!((350..450).contains(&errors) && (350..450).contains(&silent), "{errors} {silent}");
        // Half of the errors and timeouts happen after the call took effect.
        let done = node.node().stats().insertions;
        assert!((1_530..1_670).contains(&done), "{done}");
        assert_eq!(node.stats().calls, 2_000);
        assert_eq!(node.stats().faults, u64::from(errors + silent));
    });
}

#[test]
fn a_link_is_cut_at_the_configured_step() {
    Sim::run(0, |rt| async move {
        let cut = async |steps, link| {
            let memory = MemoryNode::new(&rt, 1 << 20).unwrap();
            let node = FaultNode::new(&rt, memory, NodeFaults::new());
            let node = node.unwrap();
            node.cut_after(steps, link);
            let answer = timeout(&rt, ms(1), node.insert(b"key", b"1", None)).await;
            let is_there = node.node().get(b"key").await.unwrap().is_some();
            (answer.ok().map(|answer| answer.is_ok()), is_there)
        };
        assert_eq!(cut(0, Link::Down).await, (Some(false), false));
        assert_eq!(cut(1, Link::Down).await, (Some(false), true));
        assert_eq!(cut(2, Link::Down).await, (Some(true), true));
        assert_eq!(cut(0, Link::Silent).await, (None, false));
        assert_eq!(cut(1, Link::Silent).await, (None, true));
    });
}
