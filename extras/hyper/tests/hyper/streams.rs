//! Calls that share an HTTP/2 connection don't hurt each other.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt, stream};
use http::{Request, Version};
use http_body_util::BodyExt;
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt, with_causes};
use mtaio_hyper::{Client, ResponseFuture, Server};

use crate::common::*;

fn get_h2(client: &Client, path: &str) -> ResponseFuture {
    client.send(request(Version::HTTP_2, &format!("http://api{path}")))
}

fn post_h2(client: &Client, path: &str, body: Body) -> ResponseFuture {
    let request = Request::post(format!("http://api{path}")).version(Version::HTTP_2);
    client.send(request.body(body).unwrap())
}

fn silent() -> Body {
    Body::from_stream(stream::pending::<Result<Bytes, Infallible>>())
}

/// An endless body that counts the bytes taken from it.
fn endless(taken: &Arc<AtomicUsize>) -> Body {
    let taken = Arc::clone(taken);
    Body::from_stream(stream::repeat_with(move || {
        taken.fetch_add(16_384, Ordering::Relaxed);
        Ok::<_, Infallible>(Bytes::from_static(&[0; 16_384]))
    }))
}

/// `/endless` never ends its response, and never reads its request.
fn with_endless(router: Router, taken: &Arc<AtomicUsize>) -> Router {
    let taken = Arc::clone(taken);
    let unread = async |_body: Body| pending::<()>().await;
    router.route("/endless", get(async move || endless(&taken)).post(unread))
}

fn echo() -> Router {
    hello().route("/echo", post(async |body: String| body))
}

#[test]
fn a_thousand_open_streams_block_no_other_call_below_max_streams() {
    simulate(1, async |net| {
        let router = hello().route("/watch", get(async || silent()));
        let _api = Running::simulated(&net, "api", Server::builder().max_streams(1_001), router);
        let host = net.host("client");
        let client = Client::new(&host);
        let opened = try_join_all((0..1_000).map(|_| get_h2(&client, "/watch")));
        let _streams = timeout(&host, secs(1), opened).await??;
        assert_eq!(timeout(&host, secs(1), get_h2(&client, "/")).await??.status(), 200);
        Ok(())
    });
}

#[test]
fn at_the_stream_limit_a_call_waits_for_a_stream_to_end() {
    simulate(3, async |net| {
        let router = hello().route("/watch", get(async || silent()));
        let _api = Running::simulated(&net, "api", Server::builder().max_streams(2), router);
        let host = net.host("client");
        let client = Client::new(&host);
        let (first, _second) = (get_h2(&client, "/watch").await?, get_h2(&client, "/watch").await?);
        let mut third = get_h2(&client, "/");
        timeout(&host, secs(5), &mut third).await.unwrap_err();
        drop(first);
        assert_eq!(third.await?.status(), 200);
        Ok(())
    });
}

#[test]
fn the_windows_limit_what_is_sent_ahead() {
    // Each case has two streams in each direction.
    for (stream, connection, expected) in [(100_000, 900_000, 200_000), (900_000, 300_000, 300_000)]
    {
        simulate(1, async |net| {
            let (down, up) = (Arc::default(), Arc::default());
            let server = Server::builder().stream_window(stream).connection_window(connection);
            let _api = Running::simulated(&net, "api", server, with_endless(hello(), &down));
            let host = net.host("client");
            let client = Client::builder().stream_window(stream).connection_window(connection);
            let client = client.build(&host)?;
            let _downloads = try_join_all([(); 2].map(|()| get_h2(&client, "/endless"))).await?;
            let _uploads = [(); 2].map(|()| host.spawn(post_h2(&client, "/endless", endless(&up))));
            host.sleep(secs(5)).await;
            for taken in [down, up].map(|taken| taken.load(Ordering::Relaxed)) {
                assert!(
                    (expected..expected + 70_000).contains(&taken),
                    "sent {taken} bytes, expected about {expected}"
                );
            }
            Ok(())
        });
    }
}

#[test]
fn paused_downloads_and_uploads_stall_no_other_call() {
    simulate(1, async |net| {
        let taken = Arc::default();
        let _api = Running::simulated(&net, "api", Server::builder(), with_endless(echo(), &taken));
        let host = net.host("client");
        let client = Client::new(&host);
        let _downloads = try_join_all([(); 3].map(|()| get_h2(&client, "/endless"))).await?;
        let _uploads = [(); 3].map(|()| host.spawn(post_h2(&client, "/endless", endless(&taken))));
        host.sleep(secs(5)).await;
        let call =
            async { anyhow::Ok(post_h2(&client, "/echo", "hi".into()).await?.collect().await?) };
        assert_eq!(timeout(&host, secs(1), call).await??.to_bytes(), "hi");
        Ok(())
    });
}

#[test]
fn a_paused_download_does_not_close_a_connection_that_has_other_requests() {
    for path in ["/slow-handler", "/slow-body"] {
        simulate(2, async |net| {
            let (api, rt) = (net.host("api"), net.host("api"));
            let slow_handler = async move || {
                api.sleep(secs(300)).await;
                "ab"
            };
            let slow_body = async move || {
                let last = stream::once(rt.sleep(secs(300))).map(|()| "b");
                Body::from_stream(stream::iter(["a"]).chain(last).map(Ok::<_, Infallible>))
            };
            let router = with_endless(hello(), &Arc::default())
                .route("/slow-handler", get(slow_handler))
                .route("/slow-body", get(slow_body));
            let _api = Running::simulated(&net, "api", Server::builder(), router);
            let host = net.host("client");
            let client = Client::builder().stream_window(100_000).build(&host)?;
            let paused = get_h2(&client, "/endless").await?;
            assert_eq!(get_h2(&client, path).await?.collect().await?.to_bytes(), "ab");
            // On its own, it times out.
            host.sleep(secs(160)).await;
            paused.collect().await.unwrap_err();
            Ok(())
        });
    }
}

#[test]
fn the_others_continue_if_the_caller_who_started_a_connect_leaves() {
    simulate(10, async |net| {
        net.set_all_links(LINK.latency(millis(100)));
        let _api = Running::simulated(&net, "api", Server::builder(), echo());
        let host = net.host("client");
        let client = Client::new(&host);
        // The second round replaces a connection that has expired.
        for _ in 0..2 {
            let mut leavers = Vec::new();
            for _ in 0..3 {
                leavers.push(host.spawn(post_h2(&client, "/echo", "left".into())));
                host.sleep(millis(1)).await;
            }
            let call =
                |number: usize| host.spawn(post_h2(&client, "/echo", number.to_string().into()));
            let calls: Vec<_> = (0..10).map(call).collect();
            for leaver in leavers {
                host.sleep(millis(50)).await;
                drop(leaver);
            }
            for (number, call) in calls.into_iter().enumerate() {
                assert_eq!(call.await??.collect().await?.to_bytes(), number.to_string());
            }
            host.sleep(secs(100)).await;
        }
        Ok(())
    });
}

#[test]
fn callers_who_wait_for_a_failing_connect_fail_with_it() {
    simulate(3, async |net| {
        net.set_all_links(LINK.hanging_connects(1.0));
        let _api = Running::simulated(&net, "api", Server::builder(), hello());
        let host = net.host("client");
        let (client, start) =
            (Client::builder().connect_timeout(secs(3)).build(&host)?, host.now());
        for result in join_all((0..10).map(|_| get_h2(&client, "/"))).await {
            assert!(result.unwrap_err().is_connect());
        }
        assert_eq!(host.now() - start, secs(3));
        Ok(())
    });
}

#[test]
fn invalid_http2_settings_are_rejected() {
    simulate(1, async |net| {
        let (host, server, client) = (net.host("api"), Server::builder, Client::builder);
        let window = "expected 65535 to 2147483647 bytes";
        for (builder, expected) in [
            (server().max_streams(0), "`max_streams`: 0, expected 1 or more"),
            (server().ping_interval(secs(0)), "`ping_interval`: 0ns, expected more than zero"),
            (server().ping_timeout(secs(0)), "`ping_timeout`: 0ns, expected more than zero"),
            (server().stream_window(1 << 31), &format!("`stream_window`: 2147483648, {window}")),
            (server().connection_window(65_534), &format!("`connection_window`: 65534, {window}")),
        ] {
            let bound = builder.clone().bind(&host, "0.0.0.0:80").unwrap_err();
            let hooked = builder.listen(&host, host.listen(80)?).unwrap_err();
            assert!(bound.to_string().contains(expected), "{bound}");
            assert_eq!(hooked.to_string(), bound.to_string());
        }
        for (builder, field) in [
            (client().stream_window(0), "stream_window"),
            (client().connection_window(u32::MAX), "connection_window"),
        ] {
            assert_eq!(builder.build(&host).unwrap_err().field(), field);
        }
        Ok(())
    });
}

#[test]
fn callers_who_wait_for_a_failing_connect_learn_its_cause() {
    for (link, cause) in
        [(LINK.hanging_connects(1.0), "timed out"), (LINK.refused_connects(1.0), "refuses")]
    {
        simulate(3, async |net| {
            net.set_all_links(link);
            let _api = Running::simulated(&net, "api", Server::builder(), hello());
            let client = Client::new(&net.host("client"));
            for result in join_all((0..3).map(|_| get_h2(&client, "/"))).await {
                let error = result.unwrap_err();
                assert!(error.is_connect() && !error.is_permanent(), "{error:?}");
                assert!(with_causes(&error).contains(cause), "{error:?}");
            }
            Ok(())
        });
    }
}
