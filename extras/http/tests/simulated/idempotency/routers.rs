//! One layer in several nested axum routers, where each request has the path `/`.

use axum::routing::post as on_post;
use mtaio_sim::Explore;

use super::*;

const KEY: &[u8] = b"idempotency:3:ada:a";

/// Each handler takes 100 ms, and responds with its name, or with 5,000 bytes.
fn router(rt: &Sim, layer: &IdempotencyLayer) -> Router {
    let nested = |name: &'static str| {
        let rt = rt.clone();
        let handler = async move |body: String| {
            rt.sleep(ms(100)).await;
            if body == "large" { "x".repeat(5_000) } else { name.to_owned() }
        };
        Router::new().route("/", on_post(handler)).layer(layer.clone())
    };
    Router::new().nest("/payments", nested("charged")).nest("/refunds", nested("refunded"))
}

/// Returns the status, with the body of a short success.
async fn send(router: &Router, uri: &str, key: &str, body: &'static str) -> String {
    let request = Request::post(uri).header("idempotency-key", key).header("user", "ada");
    let request = request.body(axum::body::Body::from(body)).unwrap();
    let (head, body) = router.clone().oneshot(request).await.unwrap().into_parts();
    assert!(!head.headers.keys().any(|name| name.as_str().starts_with("mtaio")), "{head:?}");

    let body = body.collect().await.unwrap().to_bytes();
    match (head.status.as_u16(), body.len()) {
        (200, ..100) => format!("200 {}", str::from_utf8(&body).unwrap()),
        (status, _) => status.to_string(),
    }
}

#[test]
fn a_refund_with_the_key_and_body_of_its_payment_gets_422() {
    Sim::explore(Explore::new().seeds(0..20), |rt| async move {
        let router = router(&rt, &layer(&rt).max_body(1_000));
        for (uri, key, body, expected) in [
            ("/payments", "a", "5", "200 charged"),
            ("/refunds", "a", "5", "422"),
            ("/payments", "a", "5", "200 charged"),
            // HTTP/2 adds the authority.
            ("https://shop/payments", "a", "5", "200 charged"),
            ("/refunds", "b", "5", "200 refunded"),
            // This response isn't stored.
            ("/payments", "c", "large", "200"),
            ("/refunds", "c", "large", "422"),
            ("/payments", "c", "large", "409"),
        ] {
            assert_eq!(send(&router, uri, key, body).await, expected, "{uri} {key}");
        }
    });
}

#[test]
fn a_running_request_and_a_dropped_response_keep_their_path() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 8_000).unwrap();
        let router = router(&rt, &IdempotencyLayer::new(&rt, node, user));
        let retries = async || {
            let payment = send(&router, "/payments", "a", "large").await;
            [payment, send(&router, "/refunds", "a", "large").await]
        };

        let first = router.clone();
        let first = rt.spawn(async move { send(&first, "/payments", "a", "large").await });
        rt.sleep(ms(50)).await;
        assert_eq!(retries().await, ["409", "422"]);

        first.await.unwrap();
        send(&router, "/payments", "b", "large").await;
        assert_eq!(retries().await, ["409", "422"]);
    });
}

/// The first 8 bytes of the SHA-256 of `/payments`.
const PATH_HASH: &[u8] = b"\x26\x86\xbd\xb4\xa6\x7c\x59\x83";

/// The SHA-256 of `POST\0/\0` and `5`.
const FINGERPRINT: &[u8] = b"\
    \x7c\x62\x48\x45\xf9\x02\x99\xa8\xa0\x11\xbb\x86\xb2\x43\xf0\x32\
    \x85\x15\xd3\xdb\xa8\xc3\x86\x52\xb6\x6e\x9c\xc4\xfd\x36\xba\xa8";

const CONTENT_TYPE: &[u8] = b"\0\0\0\x0ccontent-type\0\0\0\x19text/plain; charset=utf-8";

/// A reader without the hash ignores it after a state, and takes it for a header of a response.
#[test]
fn records_with_a_path_hash_keep_their_version_and_fingerprint() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let router = router(&rt, &IdempotencyLayer::new(&rt, node.clone(), user));
        let request = rt.spawn(async move { send(&router, "/payments", "a", "5").await });

        rt.sleep(ms(50)).await;
        let running = node.get(KEY).await.unwrap().unwrap();
        assert_eq!(running, [&[1, 1], FINGERPRINT, &running[34..50], PATH_HASH].concat());

        request.await.unwrap();
        let hash = b"\0\0\0\x0fmtaio-path-hash\0\0\0\x102686bdb4a67c5983";
        let expected = [&[1, 2], FINGERPRINT, b"\0\xc8\0\x02", hash, CONTENT_TYPE, b"charged"];
        assert_eq!(node.get(KEY).await.unwrap(), Some(expected.concat()));
    });
}

#[test]
fn paths_are_compared_only_if_the_record_and_the_request_have_one() {
    for (state, rest, expected) in [
        (1, vec![7; 16], "409"),
        (2, [b"\0\xc8\0\x01", CONTENT_TYPE, b"charged"].concat(), "200 charged"),
        (3, Vec::new(), "409"),
        (3, PATH_HASH.to_vec(), "422"),
    ] {
        Sim::run(0, async |rt| {
            let node = MemoryNode::new(&rt, 1 << 20).unwrap();
            node.insert(KEY, &[&[1, state], FINGERPRINT, &rest].concat(), None).await.unwrap();
            let layer = IdempotencyLayer::new(&rt, node, user);
            assert_eq!(send(&router(&rt, &layer), "/refunds", "a", "5").await, expected);

            let mut without_axum = post("a", "5");
            *without_axum.uri_mut() = "/".parse().unwrap();
            assert_ne!(ask(&Orders::new(&rt).under(&layer), without_axum).await, "422");
        });
    }
}
