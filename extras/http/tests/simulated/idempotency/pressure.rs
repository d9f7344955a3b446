//! A `MemoryNode` that is full.

use mtaio_http::server::peer_network;

use super::*;

const CAPACITY: usize = 100_000;

fn post_as(name: &str, key: usize, body: &'static str) -> Request<Body> {
    let mut request = post(&key.to_string(), body);
    request.headers_mut().insert("user", name.parse().unwrap());
    request
}

#[test]
fn large_responses_push_out_old_responses_but_no_key() {
    Sim::run(0, |rt| async move {
        let (orders, node) = (Orders::new(&rt), MemoryNode::new(&rt, CAPACITY).unwrap());
        let service = orders.under(&IdempotencyLayer::new(&rt, node.clone(), user));
        assert_eq!(ask(&service, post("a", "book")).await, "201 /1 order 1");

        for key in 0..100 {
            assert!(ask(&service, post_as("bob", key, "large")).await.starts_with("201"));
            assert!(node.stats().weight <= CAPACITY as u64);
        }

        assert_eq!(ask(&service, post("a", "book")).await, "409");
        assert_eq!(ask(&service, post("a", "pen")).await, "422");
        assert!(ask(&service, post_as("bob", 99, "large")).await.starts_with("201 /101 "));
        for key in 0..100 {
            ask(&service, post_as("bob", key, "large")).await;
        }
        assert_eq!(orders.count(), 101);
    });
}

#[test]
fn a_running_request_keeps_its_key_while_others_fill_the_node() {
    survives(|rt| async move {
        let (orders, node) = (Orders::new(&rt), MemoryNode::new(&rt, 20_000).unwrap());
        let service = orders.under(&IdempotencyLayer::new(&rt, Arc::new(node.clone()), user));
        let first = service.clone();
        let first = rt.spawn(async move { ask(&first, post("a", "slow")).await });
        rt.sleep(ms(10)).await;

        for key in 0..8 {
            let other = service.clone();
            let request = async move { ask(&other, post_as("bob", key, "large")).await };
            let _may_be_cancelled = rt.spawn_named("worker", request).await;
            node.insert(&[key as u8], &[0; 9_950], None).await.unwrap();
        }

        assert_eq!(ask(&service, post("a", "slow")).await, "409");
        assert_eq!(first.await.unwrap(), "201 /1 order 1");
    });
}

#[test]
fn a_user_with_too_many_keys_is_rejected_alone_until_they_expire() {
    Sim::run(0, |rt| async move {
        let (orders, node) = (Orders::new(&rt), MemoryNode::new(&rt, CAPACITY).unwrap());
        let service = orders.under(&IdempotencyLayer::new(&rt, node.clone(), user));

        let mut accepted = 0;
        for key in 0..1_000 {
            let response = ask(&service, post_as("bob", key, "book")).await;
            assert!(response.starts_with("201") || response == "503", "{response}");
            accepted += u32::from(response != "503");
        }
        assert!((200..300).contains(&accepted), "{accepted} keys should fill half of the node");
        assert!(node.stats().weight <= CAPACITY as u64);

        assert_eq!(ask(&service, post_as("bob", 0, "book")).await, "201 /1 order 1");
        for key in 0..100 {
            assert!(ask(&service, post_as("ada", key, "book")).await.starts_with("201"));
        }
        assert_eq!(orders.count(), accepted + 100);

        rt.sleep(seconds(24 * 60 * 60)).await;
        for key in 998..1_000 {
            assert!(ask(&service, post_as("bob", key, "book")).await.starts_with("201"));
        }
        assert_eq!(node.stats().len, 2);
    });
}

#[test]
fn a_write_expires_at_most_100_records_and_the_rest_cause_no_503() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 10 * CAPACITY).unwrap();
        let service = Orders::new(&rt).under(&IdempotencyLayer::new(&rt, node.clone(), user));
        for name in ["ada", "eve", "bob"] {
            let mut key = 0;
            while ask(&service, post_as(name, key, "book")).await != "503" {
                key += 1;
            }
        }
        let expired = node.stats().len;
        rt.sleep(seconds(24 * 60 * 60)).await;

        // A request writes its claim and its response.
        assert!(ask(&service, post_as("ada", 9_999, "book")).await.starts_with("201"));
        assert_eq!(node.stats().len, expired - 200 + 1);
        assert!(node.stats().weight <= 10 * CAPACITY as u64);
    });
}

/// As in the layer's documentation.
#[test]
fn a_guest_that_is_named_by_its_address_locks_out_no_other_guest() {
    type Peer = axum::extract::ConnectInfo<std::net::SocketAddr>;

    Sim::run(0, |rt| async move {
        let guest = |request: &Parts| Some(peer_network::<Peer>(request)?.to_string());
        let node = MemoryNode::new(&rt, CAPACITY).unwrap();
        let service = Orders::new(&rt).under(&IdempotencyLayer::new(&rt, node, guest));
        let order = async |address: &str, key| {
            let mut request = post_as("", key, "book");
            let peer: Peer = axum::extract::ConnectInfo(address.parse().unwrap());
            request.extensions_mut().insert(peer);
            ask(&service, request).await
        };

        for key in 0..1_000 {
            order(&format!("[2001:db8::{key}]:{key}"), key).await;
        }
        assert_eq!(order("[2001:db8::1]:80", 1_000).await, "503");
        assert!(order("192.0.2.1:80", 0).await.starts_with("201"));
    });
}
