//! The same scenarios with reqwest, hyper on tokio, hyper on smol and tonic, against servers that
//! fail, hang and close connections midway.

#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    unreachable_pub,
    reason = "these are tests, with real time"
)]

mod give_up_if;
mod grpc;
mod grpc_retries;
mod idempotency;
mod public_port;
mod rejections;
mod server;

use std::fmt::Debug;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Bytes, HttpBody};
use axum::http::{Request, Response};
use axum::routing::get;
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::{Client, Error, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use mtaio::policy::{HedgeSettings, PolicySettings};
use mtaio::time::Deadline;
use mtaio::{Runtime, RuntimeExt};
use mtaio_http::client::{Idempotent, SentOnce};
use mtaio_http::{ClientLayer, Convert, ReceiveDeadline, SendDeadline};
use mtaio_test::log::{Output, set_subscriber};
use tokio::net::{TcpListener, TcpSocket};
use tonic::transport::Endpoint;
use tower::{Layer, Service, ServiceExt, service_fn};

use self::server::Reply::{Closes, Hangs, Leaves, Midway, SeeOther, Status};
use self::server::{Reply, Server};

/// They run concurrently, since they mostly wait.
async fn scenarios<Rt, I, B>(rt: Rt, inner: I)
where
    Rt: Runtime,
    I: Service<Request<Full<Bytes>>, Response = Response<B>, Error: Debug + Send + 'static>,
    I: Service<Request<Full<Bytes>>, Future: Send> + Clone + Send + 'static,
    B: HttpBody<Data: Send, Error: Debug> + Send + 'static,
{
    let timeout = Some(Duration::from_secs(3));
    let mut settings = PolicySettings { timeout, ..PolicySettings::default() };
    let client = ClientLayer::with_settings(&rt, &settings).unwrap().layer(inner.clone());
    settings.hedge = Some(HedgeSettings { after: Duration::from_millis(100), at_most: 2 });
    let hedged = ClientLayer::with_settings(&rt, &settings).unwrap().layer(inner);

    let third = async |replies: &'static [Reply], status: u16| {
        let server = Server::new(replies);
        let response = client.send(server.request("GET")).await.unwrap();
        assert_eq!((response.status().as_u16(), server.count()), (status, 3), "{replies:?}");
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "hello");
    };
    let asked_to_wait = async {
        let (server, begun) = (Server::new(&[Status(429)]), Instant::now());
        assert_eq!(client.send(server.request("PUT")).await.unwrap().status(), 200);
        assert!(begun.elapsed() >= Duration::from_secs(1));
    };
    let sent_once = async {
        let replies = [&[Closes], &[Midway], &[Hangs], &[Status(503)], &[Status(429)]];
        let servers = replies.map(|reply| Server::new(reply));
        for server in &servers {
            match hedged.send(server.request("POST")).await {
                Ok(response) => assert!(response.status().as_u16() >= 429),
                Err(error) => assert_eq!(error.sent_once(), Some(SentOnce::Method)),
            }
        }
        // No request is sent later either.
        rt.sleep(Duration::from_millis(100)).await;
        assert_eq!(servers.map(|server| server.count()), [1; 5]);
    };
    let sent_twice = async {
        for method in ["GET", "POST"] {
            let server = Server::new(&[Hangs]);
            let mut request = server.request(method);
            request.extensions_mut().insert(Idempotent(true));
            assert_eq!(hedged.send(request).await.unwrap().status(), 200);
            assert_eq!(server.count(), 2, "{method}");
        }
    };
    tokio::join!(
        third(&[Closes, Midway], 200),
        third(&[Hangs, Status(503)], 200),
        third(&[Status(503); 9], 503),
        asked_to_wait,
        sent_once,
        sent_twice,
    );
}

#[test]
fn reqwest_client() {
    mtaio_tokio::block_on(async |rt| {
        let http = reqwest::Client::new();
        let send = service_fn(move |request: Request<Full<Bytes>>| {
            let http = http.clone();
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect().await.unwrap().to_bytes();
                let request = Request::from_parts(head, body).try_into()?;
                http.execute(request).await.map(Response::from)
            }
        });
        scenarios(rt, send).await;
    })
    .unwrap();
}

fn hyper() -> Client<HttpConnector, Full<Bytes>> {
    Client::builder(TokioExecutor::new()).build_http()
}

#[test]
fn hyper_on_tokio() {
    mtaio_tokio::block_on(async |rt| scenarios(rt, hyper()).await).unwrap();
}

#[test]
fn hyper_on_smol() {
    use hyper::client::conn::http1::handshake;
    use smol_hyper::rt::FuturesIo;

    mtaio_smol::block_on(async |rt| {
        let send = service_fn(|request: Request<Full<Bytes>>| async move {
            let address = request.uri().authority().unwrap().to_string();
            let stream = smol::net::TcpStream::connect(address).await.unwrap();
            let (mut sender, connection) = handshake(FuturesIo::new(stream)).await?;
            smol::spawn(connection).detach();
            sender.send_request(request).await
        });
        scenarios(rt, send).await;
    })
    .unwrap();
}

/// Its channel speaks HTTP/2.
#[test]
fn tonic_channel() {
    mtaio_tokio::block_on(async |rt| {
        let send = service_fn(|request: Request<Full<Bytes>>| async move {
            let address = format!("http://{}", request.uri().authority().unwrap());
            let channel = Endpoint::try_from(address)?.connect().await?;
            channel.oneshot(request.map(tonic::body::Body::new)).await
        });
        scenarios(rt, send).await;
    })
    .unwrap();
}

/// A port that is bound but not listening.
fn refusing() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    socket
}

#[test]
fn a_post_is_sent_again_after_a_refused_connection() {
    mtaio_tokio::block_on(async |rt| {
        let socket = refusing();
        let refused = format!("http://{}/", socket.local_addr().unwrap());
        let closes = Server::new(&[Closes]);

        let (http, calls) = (hyper(), Arc::new(AtomicUsize::new(0)));
        let count = Arc::clone(&calls);
        let http = service_fn(move |request| {
            count.fetch_add(1, Ordering::Relaxed);
            http.request(request)
        });
        let client = ClientLayer::new(&rt).unwrap().unsent_if(Error::is_connect).layer(http);
        let mut request = closes.request("POST");
        assert!(!client.send(request.clone()).await.unwrap_err().inner().unwrap().is_connect());
        assert_eq!((calls.swap(0, Ordering::Relaxed), closes.count()), (1, 1));
        *request.uri_mut() = refused.parse().unwrap();
        assert!(client.send(request).await.unwrap_err().inner().unwrap().is_connect());
        assert_eq!(calls.load(Ordering::Relaxed), 3);
    })
    .unwrap();
}

#[test]
fn an_error_of_reqwest_is_shown_without_the_key_in_its_url() {
    mtaio_tokio::block_on(async |rt| {
        let socket = refusing();
        let url = format!("http://{}/rates?key=s3cret", socket.local_addr().unwrap());
        let http = Convert::new(reqwest::Client::builder().no_proxy().build().unwrap());
        let client = ClientLayer::new(&rt).unwrap().wrap(http);
        let error = client.send(Request::get(url).body(Bytes::new()).unwrap()).await.unwrap_err();

        let shown = format!("{error:#} {error:?} {error:#?} {}", mtaio::with_causes(&error));
        assert!(shown.contains("error sending request") && !shown.contains("s3cret"), "{shown}");
        assert!(error.inner().is_some_and(reqwest::Error::is_connect));
    })
    .unwrap();
}

/// Whether the server did not process the request: it refused the stream, or was shutting down.
fn is_refused(error: &(dyn std::error::Error + 'static)) -> bool {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let mut errors = causes.filter_map(|cause| cause.downcast_ref::<h2::Error>());
    errors.any(|error| {
        error.is_remote()
            && match error.reason() {
                Some(h2::Reason::NO_ERROR) => error.is_go_away(),
                reason => error.is_reset() && reason == Some(h2::Reason::REFUSED_STREAM),
            }
    })
}

#[test]
fn a_post_is_sent_again_if_the_server_leaves_before_it() {
    mtaio_tokio::block_on(async |rt| {
        let http = || Client::builder(TokioExecutor::new()).http2_only(true).build_http();
        let layer = ClientLayer::new(&rt).unwrap();
        let server = Server::new(&[Leaves, Leaves, Status(201)]);
        let client = layer.clone().unsent_if(|error: &Error| is_refused(error)).layer(http());
        assert_eq!(client.send(server.request("POST")).await.unwrap().status(), 201);
        // It may have executed this one.
        let server = Server::new(&[Closes]);
        assert!(client.send(server.request("POST")).await.is_err());
        assert_eq!(server.count(), 1);
    })
    .unwrap();
}

/// The second host's error looks like the first host's, which did execute the request.
#[test]
fn a_post_that_is_redirected_to_a_dead_host_is_sent_once() {
    mtaio_tokio::block_on(async |rt| {
        let http = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).build();
        let http = Convert::new(http.unwrap());
        let client =
            ClientLayer::new(&rt).unwrap().unsent_if(reqwest::Error::is_connect).wrap(http);
        let socket = refusing();
        let replies = vec![SeeOther(socket.local_addr().unwrap().port()); 9];
        let server = Server::new(replies.leak());
        let request = server.request("POST").map(|_| Bytes::from("content"));
        assert_eq!(client.send(request).await.unwrap().status(), 303);
        assert_eq!(server.count(), 1);
    })
    .unwrap();
}

#[test]
fn a_deadline_travels_in_a_header_of_http() {
    mtaio_tokio::block_on(async |rt| {
        let clock = rt.clone();
        let left = async move || {
            let left = Deadline::current().map(|deadline| deadline.remaining(&clock));
            left.unwrap_or_default().as_millis().to_string()
        };
        let layer = ReceiveDeadline::new(&rt, Duration::from_secs(5)).unwrap().trust_callers();
        let router = Router::new().route("/", get(left)).layer(layer);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, router).into_future());

        let client = ClientLayer::new(&rt).unwrap().layer(SendDeadline::new(&rt).layer(hyper()));
        let call = client.send(Request::get(url).body(Full::default()).unwrap());
        let response = Deadline::after(&rt, Duration::from_secs(2)).run(&rt, call).await.unwrap();
        let left = response.unwrap().into_body().collect().await.unwrap().to_bytes();
        let left: u32 = std::str::from_utf8(&left).unwrap().parse().unwrap();
        assert!((1..2_000).contains(&left), "{left}");
    })
    .unwrap();
}

#[test]
fn what_a_server_sends_is_not_logged() {
    let log = Output::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone()).finish();
    let _guard = set_subscriber(subscriber);
    mtaio_tokio::block_on(async |rt| {
        let evil = service_fn(async |_: Request<Bytes>| {
            let response = Response::builder().status(503).header("retry-after", "\"evil\" x=1");
            Ok::<_, io::Error>(response.header("evil", "evil").body("evil").unwrap())
        });
        let client = ClientLayer::new(&rt).unwrap().layer(evil);
        client.send(Request::get("http://a.test/").body(Bytes::new()).unwrap()).await.unwrap();
    })
    .unwrap();
    let log = log.text();
    assert!(log.contains("status 503") && !log.contains("evil"), "{log}");
    assert!(log.contains("request{host=\"a.test\"}"), "{log}");
}
