//! Graceful shutdown.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::routing::get;
use futures_util::AsyncWriteExt;
use futures_util::future::{join, join_all};
use http::Version;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_hyper::{Client, RequestError, Server};
use mtaio_runtime::Network;

use crate::common::*;

/// Counts the requests that reach the handler. Some respond immediately, the others after a moment.
fn counting(rt: &impl Runtime, handled: &Arc<AtomicUsize>) -> Router {
    let (rt, handled) = (rt.clone(), Arc::clone(handled));
    let handler = move || {
        let number = handled.fetch_add(1, Ordering::Relaxed);
        let pause = rt.sleep(millis(number as u64 % 3 * 4));
        async move {
            pause.await;
            "done"
        }
    };
    Router::new().route("/", get(handler))
}

/// Shuts the server down while twelve callers send one request after another. Checks that every request that
/// reached the handler got its response, and returns the errors that stopped the HTTP/1.1 callers.
async fn shut_down_under_load(
    rt: &impl Network,
    api: Running,
    handled: &AtomicUsize,
) -> anyhow::Result<Vec<anyhow::Error>> {
    let url = format!("http://{}/", api.address);
    let client = Client::builder().ping_timeout(secs(600)).build(rt)?;
    let callers = [VERSIONS; 6].concat().into_iter().map(async |version| {
        let mut responses = 0;
        loop {
            match fetch(&client, version, &url).await {
                Ok(_) => responses += 1,
                Err(error) => return (responses, version, error),
            }
        }
    });
    let stop = async {
        while handled.load(Ordering::Relaxed) < 50 {
            rt.sleep(millis(1)).await;
        }
        api.shut_down().await
    };
    let (callers, drained) = join(join_all(callers), stop).await;
    drained?;
    let responses: usize = callers.iter().map(|(responses, ..)| responses).sum();
    assert_eq!(responses, handled.load(Ordering::Relaxed), "{callers:#?}");
    let http1 = callers.into_iter().filter(|(_, version, _)| *version == Version::HTTP_11);
    Ok(http1.map(|(.., error)| error).collect())
}

#[test]
fn a_shutdown_under_load_loses_no_accepted_request() {
    simulate(20, async |net| {
        let handled = Arc::default();
        let router = counting(&net.host("api"), &handled);
        let api = Running::simulated(&net, "api", Server::builder(), router);
        for error in shut_down_under_load(&net.host("client"), api, &handled).await? {
            // No request was sent on a connection that the server then closed.
            assert!(error.downcast_ref().is_some_and(RequestError::is_connect), "{error:?}");
        }
        Ok(())
    });
}

async fn a_real_shutdown_loses_no_accepted_request(rt: impl Network) -> anyhow::Result<()> {
    let handled = Arc::default();
    let api = Running::local(&rt, Server::builder(), counting(&rt, &handled));
    shut_down_under_load(&rt, api, &handled).await.map(drop)
}
on_tokio_and_smol!(a_real_shutdown_loses_no_accepted_request);

#[test]
fn a_request_in_the_backlog_is_served() {
    simulate(5, async |net| {
        let (server, host) = (Server::bind(&net.host("api"), "0.0.0.0:80")?, net.host("client"));
        let mut stream = host.dial("api", 80).await?;
        stream.write_all(GET).await?;
        host.sleep(millis(10)).await;
        let stop = CancellationToken::new();
        stop.cancel();
        server.serve(hello(), &stop).await?;
        assert!(read_until(&mut stream, "hello").await.contains("connection: close"));
        Ok(())
    });
}

#[test]
fn idle_and_silent_connections_do_not_hold_up_a_shutdown() {
    simulate(5, async |net| {
        let api = Running::simulated(&net, "api", Server::builder(), hello());
        let host = net.host("client");
        let (client, vanished) = (Client::new(&host), Client::new(&net.host("vanished")));
        for version in VERSIONS {
            fetch(&client, version, "http://api/").await?;
            fetch(&vanished, version, "http://api/").await?;
        }
        net.partition(["vanished"], ["api"]);
        let (_silent, mut slow) = (host.dial("api", 80).await?, host.dial("api", 80).await?);
        slow.write_all(b"GET / HT").await?;
        let start = host.now();
        api.shut_down().await?;
        assert!(host.now() - start < millis(2_100), "{:?}", host.now() - start);
        Ok(())
    });
}

#[test]
fn a_download_finishes_during_the_shutdown() {
    for version in VERSIONS {
        simulate(1, async |net| {
            net.set_all_links(LINK.bandwidth(100_000));
            let router = Router::new().route("/", get(async || vec![0_u8; 1_000_000]));
            let (api, host) =
                (Running::simulated(&net, "api", Server::builder(), router), net.host("client"));
            let stop = async {
                host.sleep(millis(100)).await;
                api.shut_down().await
            };
            let (body, drained) =
                join(fetch(&Client::new(&host), version, "http://api/"), stop).await;
            assert_eq!(body?.len(), 1_000_000);
            Ok(drained?)
        });
    }
}

/// The whole response fits into the socket's buffer, so the server has written it long before it arrives.
#[test]
fn a_buffered_http2_download_finishes_or_is_reported() {
    for (size, bandwidth, finishes) in
        [(4 << 20, 400_000, true), (1 << 20, 100_000, true), (1 << 20, 30_000, false)]
    {
        simulate(2, async |net| {
            net.set_all_links(LINK.bandwidth(bandwidth).buffer(8 << 20));
            let router = Router::new().route("/", get(async move || vec![0_u8; size]));
            let api = Running::simulated(&net, "api", Server::builder(), router);
            let host = net.host("client");
            let (client, start) = (Client::new(&host), host.now());
            let download =
                async { (fetch(&client, Version::HTTP_2, "http://api/").await, host.now()) };
            let stop = async {
                host.sleep(millis(100)).await;
                (api.shut_down().await, host.now())
            };
            let ((body, received), (drained, stopped)) = join(download, stop).await;
            assert_eq!(drained.is_ok(), finishes);
            if finishes {
                assert_eq!(body?.len(), size);
                assert!(
                    stopped >= received && stopped - received < secs(1),
                    "{:?}",
                    stopped - start
                );
            }
            Ok(())
        });
    }
}

/// A handler that never responds, and cancels the token when it is dropped.
fn stuck(dropped: &CancellationToken) -> Router {
    let dropped = dropped.clone();
    let handler = async move || {
        let _guard = dropped.drop_guard();
        pending::<()>().await;
    };
    Router::new().route("/", get(handler))
}

#[test]
fn a_stuck_request_is_cancelled_and_reported() {
    for version in VERSIONS {
        simulate(3, async |net| {
            let (dropped, host) = (CancellationToken::new(), net.host("client"));
            let builder = Server::builder().drain_within(secs(5));
            let api = Running::simulated(&net, "api", builder, stuck(&dropped));
            let call = host.spawn(Client::new(&host).send(request(version, "http://api/")));
            host.sleep(secs(1)).await;
            let start = host.now();
            assert_eq!(
                api.shut_down().await.unwrap_err().to_string(),
                "shutdown cancelled requests in flight on 1 connection(s) after 5s"
            );
            assert_eq!(host.now() - start, secs(5));
            call.await?.unwrap_err();
            assert!(dropped.is_cancelled());
            Ok(())
        });
    }
}

#[test]
fn dropping_the_server_cancels_its_requests_and_frees_the_port() {
    for version in VERSIONS {
        simulate(3, async |net| {
            let (dropped, host) = (CancellationToken::new(), net.host("client"));
            let api = Running::simulated(&net, "api", Server::builder(), stuck(&dropped));
            let call = host.spawn(Client::new(&host).send(request(version, "http://api/")));
            host.sleep(secs(1)).await;
            drop(api);
            call.await?.unwrap_err();
            assert!(dropped.is_cancelled());
            drop(Server::bind(&net.host("api"), "0.0.0.0:80")?);
            Ok(())
        });
    }
}
