//! The exact bytes of records, which instances of every release since commit 1b6d3ad6 share.

use super::*;

const KEY: &[u8] = b"idempotency:3:ada:a";

/// The SHA-256 of `POST\0/orders\0book`.
const FINGERPRINT: &[u8] = b"\
    \x43\x18\xf5\xcc\x1e\xfb\x4d\x81\x16\x9a\x97\x86\xb8\x4c\x41\x63\
    \x7b\xfd\xa2\xd4\x93\xe2\xb9\x27\x42\x3d\x23\x58\x7d\x26\x29\x3c";

/// Status 201, one header and the body.
const RESPONSE: &[u8] = b"\0\xc9\0\x01\0\0\0\x08location\0\0\0\x02/1order 1";

fn record(state: u8, rest: &[u8]) -> Vec<u8> {
    [&[1, state], FINGERPRINT, rest].concat()
}

#[test]
fn stored_records_are_read() {
    for (record, (expected, is_running)) in [
        (record(1, &[7; 16]), ("409", true)),
        (record(2, RESPONSE), ("201 /1 order 1", false)),
        (record(3, b""), ("409", false)),
    ] {
        Sim::run(0, async |rt| {
            let node = MemoryNode::new(&rt, 1 << 20).unwrap();
            node.insert(KEY, &record, None).await.unwrap();
            let orders = Orders::new(&rt);
            let service = orders.under(&IdempotencyLayer::new(&rt, node, user));

            assert_eq!(ask(&service, post("a", "book")).await, expected);
            let response = service.clone().oneshot(post("a", "book")).await.unwrap();
            assert_eq!(response.headers().contains_key("retry-after"), is_running);
            assert_eq!(ask(&service, post("a", "pen")).await, "422");
            assert_eq!(orders.count(), 0);
        });
    }
}

#[test]
fn records_are_written_with_the_same_bytes() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let service = Orders::new(&rt).under(&IdempotencyLayer::new(&rt, node.clone(), user));
        let request = rt.spawn(async move { ask(&service, post("a", "book")).await });

        rt.sleep(ms(50)).await;
        let running = node.get(KEY).await.unwrap().unwrap();
        let owner = running.last_chunk::<16>().unwrap();
        assert_eq!(running, record(1, owner));

        request.await.unwrap();
        assert_eq!(node.get(KEY).await.unwrap(), Some(record(2, RESPONSE)));
    });
}

#[test]
fn a_custom_fingerprint_hashes_the_query_a_line_break_and_the_body() {
    /// The SHA-256 of `POST\0/orders\0to=ada\nbook`.
    const CUSTOM: &[u8] = b"\
        \x4b\x69\xfc\xca\x2d\x1e\x33\x6d\x7d\xbe\x65\xa9\x8a\x48\xcb\x55\
        \xa3\x9e\x31\x4d\xdd\x5a\xf1\x42\xa9\xc9\xfd\x92\x07\xff\xad\x61";

    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        node.insert(KEY, &[&[1, 2], CUSTOM, RESPONSE].concat(), None).await.unwrap();
        let layer = IdempotencyLayer::new(&rt, node, user)
            .fingerprint(|head, body| (head.uri.query().map(str::to_owned), body.to_vec()));
        let service = Orders::new(&rt).under(&layer);

        for (uri, expected) in [("/orders?to=ada", "201 /1 order 1"), ("/orders?to=bob", "422")] {
            let mut request = post("a", "book");
            *request.uri_mut() = uri.parse().unwrap();
            assert_eq!(ask(&service, request).await, expected);
        }
    });
}
