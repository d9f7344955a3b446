//! At-most-once work.

use std::assert_matches;

use mtaio::Runtime;
use mtaio::cache::NodeError;
use mtaio::lease::{LeaseError, Once};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::DAY;
use super::store::{Mode, Server};

async fn claims(once: &Once, id: &str) -> bool {
    once.claim(id).await.expect("the store should reply").is_some()
}

#[test]
fn a_dropped_claim_lasts_for_a_day() {
    Sim::run(0, async |rt| {
        let server = Server::new(&rt);
        let first = server.connect().once();
        let second = server.connect().once();
        assert!(claims(&first, "monday").await);

        rt.advance(DAY - ms(1)).await;
        assert!(!claims(&first, "monday").await && !claims(&second, "monday").await);
        rt.advance(ms(1)).await;
        assert!(claims(&second, "monday").await);
    });
}

#[test]
fn a_release_frees_only_its_own_claim() {
    Sim::run(0, async |rt| {
        let store = Server::new(&rt).connect();
        let once = Once::builder(&store, "mail").ttl(ms(50)).build(&rt).unwrap();
        let expired = once.claim("monday").await.unwrap().unwrap();
        rt.advance(ms(50)).await;
        let current = once.claim("monday").await.unwrap().unwrap();

        expired.release().await.unwrap();
        assert!(!claims(&once, "monday").await);
        current.release().await.unwrap();
        assert!(claims(&once, "monday").await);
    });
}

#[test]
fn a_failed_release_is_reported() {
    Sim::run(0, async |rt| {
        let store = Server::new(&rt).connect();
        let claim = store.once().claim("monday").await.unwrap().unwrap();

        store.script(&[Mode::Rejects]);
        assert_matches!(claim.release().await, Err(LeaseError::Server(NodeError::Refused { .. })));
        assert!(!claims(&store.once(), "monday").await);
    });
}

#[test]
fn different_names_and_ids_never_share_a_claim() {
    Sim::run(0, async |rt| {
        let store = Server::new(&rt).connect();
        for name in ["a", "ab", "a:"] {
            let once = Once::builder(&store, name).build(&rt).unwrap();
            for id in ["", "b", ":b", "|b", "\0"] {
                assert!(claims(&once, id).await, "{name:?}, {id:?}");
            }
        }
    });
}

#[test]
fn an_id_of_more_than_256_bytes_is_rejected_without_a_request() {
    Sim::run(0, async |rt| {
        let store = Server::new(&rt).connect();
        let once = Once::builder(&store, "n".repeat(128)).build(&rt).unwrap();
        let longest = "é".repeat(128);

        let error = once.claim(&format!("{longest}x")).await.unwrap_err();
        assert_matches!(error, LeaseError::Server(NodeError::TooLarge { size: 257, limit: 256 }));
        assert_eq!(store.sent(), []);
        assert!(claims(&once, &longest).await);
    });
}

#[test]
fn a_claim_survives_one_lost_reply() {
    Sim::run(0, async |rt| {
        let store = Server::new(&rt).connect();
        store.script(&[Mode::LosesReply]);

        assert!(claims(&store.once(), "monday").await);
        assert!(!claims(&store.once(), "monday").await);
    });
}

#[test]
fn after_a_timeout_an_id_is_claimed_only_if_the_request_arrived() {
    for (mode, is_free) in [(Mode::Hangs, true), (Mode::SlowReply(DAY), false)] {
        Sim::run(0, async |rt| {
            let store = Server::new(&rt).connect();
            let once = Once::builder(&store, "mail").timeout(ms(200)).build(&rt).unwrap();
            store.script(&[mode]);

            let start = rt.now();
            let error = once.claim("monday").await.unwrap_err();
            assert_matches!(error, LeaseError::Server(NodeError::Elapsed(_)));
            assert_eq!(rt.now() - start, ms(200));
            assert_eq!(claims(&once, "monday").await, is_free, "{mode:?}");
        });
    }
}
