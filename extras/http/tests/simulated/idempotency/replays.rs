//! What is stored, and what a replay looks like.

use super::*;

/// Responds with the status and `retry-after` that the request names, two cookies, and the number of its run.
fn echoing(layer: &IdempotencyLayer) -> BoxCloneSyncService<Request<Body>, Answer, io::Error> {
    let runs = Arc::new(AtomicU32::new(0));
    let service = service_fn(move |request: Request<Body>| {
        let status =
            request.headers().get("status").map_or("201", |status| status.to_str().unwrap());
        let mut response = Response::builder()
            .status(status)
            .header("run", runs.fetch_add(1, Ordering::Relaxed) + 1)
            .header("set-cookie", "session=secret")
            .header("set-cookie", "theme=dark");
        if let Some(delay) = request.headers().get("retry-after") {
            response = response.header("retry-after", delay);
        }
        std::future::ready(Ok(response.body(Body::default()).unwrap()))
    });
    BoxCloneSyncService::new(ServiceBuilder::new().layer(layer.clone()).service(service))
}

fn with(mut request: Request<Body>, name: &'static str, value: &str) -> Request<Body> {
    request.headers_mut().insert(name, value.parse().unwrap());
    request
}

#[test]
fn only_a_replay_is_marked_as_one() {
    Sim::run(0, |rt| async move {
        let service = echoing(&layer(&rt));
        for (body, marked) in [("book", None), ("book", Some("true")), ("pen", None)] {
            let response = service.clone().oneshot(post("a", body)).await.unwrap();
            let mark = response.headers().get("idempotent-replayed");
            assert_eq!(mark.map(|mark| mark.to_str().unwrap()), marked, "{body}");
        }
    });
}

#[test]
fn a_client_can_correct_its_request_unless_keep_if_stores_the_error() {
    let correctable = ["400", "401", "403", "415", "422"].map(|status| (status, false, true));
    let outcomes = ["201", "303", "402", "404", "409", "410"].map(|status| (status, false, false));
    let delayed = [("409", true, true), ("202", true, false)];
    for (status, has_delay, is_correctable) in [&correctable[..], &outcomes, &delayed].concat() {
        for keeps_all in [false, true] {
            Sim::run(0, |rt| async move {
                let layer = if keeps_all { layer(&rt).keep_if(|_| true) } else { layer(&rt) };
                let service = echoing(&layer);
                let first = with(post("a", "book"), "status", status);
                let first = if has_delay { with(first, "retry-after", "1") } else { first };
                assert_eq!(service.clone().oneshot(first).await.unwrap().status().as_str(), status);

                let retry = service.oneshot(post("a", "book")).await.unwrap();
                let expected =
                    if is_correctable && !keeps_all { ("201", "2") } else { (status, "1") };
                let run = retry.headers()["run"].to_str().unwrap();
                assert_eq!((retry.status().as_str(), run), expected, "{status}, {keeps_all}");
            });
        }
    }
}

#[test]
fn cookies_are_neither_stored_nor_replayed() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let service = echoing(&IdempotencyLayer::new(&rt, node.clone(), user));
        let cookies = async || {
            let response = service.clone().oneshot(post("a", "book")).await.unwrap();
            assert_eq!(response.headers()["run"], "1");
            response.headers().get_all("set-cookie").iter().count()
        };
        assert_eq!([cookies().await, cookies().await], [2, 0]);

        let key = b"idempotency:3:ada:a";
        let mut record = node.get(key).await.unwrap().unwrap();
        assert!(!String::from_utf8_lossy(&record).contains("secret"));

        // Earlier releases stored cookies. This is the record's second header field.
        record[37] += 1;
        record.extend(b"\0\0\0\x0aset-cookie\0\0\0\x03a=b");
        node.insert(key, &record, None).await.unwrap();
        assert_eq!(cookies().await, 0);
    });
}

#[test]
fn a_custom_fingerprint_decides_what_counts_as_the_same_request() {
    Sim::run(0, |rt| async move {
        let first_word = |_: &Parts, body: &[u8]| {
            (None, body.split(|&byte| byte == b' ').next().unwrap().to_vec())
        };
        let service = echoing(&layer(&rt).fingerprint(first_word));
        for (uri, body, expected) in [
            ("/orders", "book --boundary1", "201"),
            ("/orders?attempt=2", "book --boundary2", "201 replayed"),
            ("/orders", "pen --boundary1", "422"),
            ("/refunds", "book --boundary1", "422"),
        ] {
            let mut request = post("a", body);
            *request.uri_mut() = uri.parse().unwrap();
            let response = service.clone().oneshot(request).await.unwrap();
            let mark = if response.headers().contains_key("idempotent-replayed") {
                " replayed"
            } else {
                ""
            };
            assert_eq!(format!("{}{mark}", response.status().as_str()), expected, "{uri} {body}");
        }
    });
}

#[test]
fn only_the_401_has_a_challenge() {
    Sim::run(0, |rt| async move {
        let service = echoing(&layer(&rt));
        let mut guest = post("a", "book");
        guest.headers_mut().remove("user");

        let response = service.clone().oneshot(guest).await.unwrap();
        assert_eq!(response.status(), 401);
        assert_eq!(response.headers()["www-authenticate"], "Bearer");

        let response = service.oneshot(post("a b", "book")).await.unwrap();
        assert_eq!(response.status(), 400);
        assert!(!response.headers().contains_key("www-authenticate"));
    });
}
