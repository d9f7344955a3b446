//! Requests that an HTTP/2 server declines with `GOAWAY` or `REFUSED_STREAM`.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use futures_util::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use http::{Request, Version};
use mtaio::policy::Endpoints;
use mtaio::{Runtime, RuntimeExt, Task};
use mtaio_http::ClientLayer;
use mtaio_hyper::Client;
use mtaio_sim::net::Net;
use tower::ServiceExt;

use crate::common::*;

const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM_AND_HEADERS: u8 = 5;
const STATUS_200: &[u8] = &[0x88];
const MAX_ONE_STREAM: &[u8] = &[0, 3, 0, 0, 0, 1];
const INTERNAL_ERROR: u32 = 2;
const REFUSED_STREAM: u32 = 7;

#[derive(Clone, Copy)]
enum Script {
    /// Serves this many requests per connection and sends `GOAWAY`, as nginx does.
    GoAwayAfter(usize),
    /// Resets every stream with this code.
    Reset(u32),
    /// Sends a `GOAWAY` that includes the request, and closes without a response.
    AcceptAndClose,
    /// Allows one stream at a time. Sends `GOAWAY` at the second request of a connection, and responds a bit later.
    OneAtATime,
    /// Like `OneAtATime`, but the `GOAWAY` includes all later streams, as the first of two does.
    OneAtATimeWithWarning,
}

/// A server that speaks just enough HTTP/2.
struct Scripted {
    /// The number of requests that it didn't ignore.
    handled: Arc<AtomicUsize>,
    _task: Task<()>,
}

impl Scripted {
    fn start(net: &Net, name: &str, script: Script) -> Self {
        let (host, handled) = (net.host(name), Arc::new(AtomicUsize::new(0)));
        let (listener, counter) = (host.listen(80).unwrap(), Arc::clone(&handled));
        let _task = host.clone().spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                host.spawn(serve(host.clone(), stream, script, Arc::clone(&counter))).detach();
            }
        });
        Self { handled, _task }
    }

    fn handled(&self) -> usize {
        self.handled.load(Ordering::Relaxed)
    }
}

fn frame(kind: u8, flags: u8, id: u32, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, payload.len() as u8, kind, flags], &id.to_be_bytes()[..], payload].concat()
}

async fn serve(
    rt: impl Runtime,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    script: Script,
    handled: Arc<AtomicUsize>,
) -> io::Result<()> {
    stream.read_exact(&mut [0; 24]).await?;
    let is_limited = matches!(script, Script::OneAtATime | Script::OneAtATimeWithWarning);
    stream.write_all(&frame(SETTINGS, 0, 0, if is_limited { MAX_ONE_STREAM } else { &[] })).await?;
    let mut requests = 0;
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await?;
        stream.read_exact(&mut vec![0; u16::from_be_bytes([head[1], head[2]]).into()]).await?;
        let id = u32::from_be_bytes(head[5..].try_into().unwrap());
        if head[3] != HEADERS || matches!(script, Script::GoAwayAfter(max) if requests == max) {
            continue;
        }
        requests += 1;
        handled.fetch_add(1, Ordering::Relaxed);
        let last = if matches!(script, Script::OneAtATimeWithWarning) { u32::MAX >> 1 } else { id };
        let go_away = frame(GOAWAY, 0, 0, &[last.to_be_bytes(), [0; 4]].concat());
        match script {
            Script::GoAwayAfter(max) => {
                if requests == max {
                    stream.write_all(&go_away).await?;
                }
                stream.write_all(&frame(HEADERS, END_STREAM_AND_HEADERS, id, STATUS_200)).await?;
            }
            Script::Reset(code) => {
                stream.write_all(&frame(RST_STREAM, 0, id, &code.to_be_bytes())).await?;
            }
            Script::AcceptAndClose => return stream.write_all(&go_away).await,
            Script::OneAtATime | Script::OneAtATimeWithWarning => {
                if requests == 2 {
                    // The frame arrives in pieces.
                    for byte in go_away {
                        stream.write_all(&[byte]).await?;
                        rt.sleep(millis(5)).await;
                    }
                }
                stream.write_all(&frame(HEADERS, END_STREAM_AND_HEADERS, id, STATUS_200)).await?;
            }
        }
    }
}

fn post(url: &str) -> Request<String> {
    Request::post(url).version(Version::HTTP_2).body(String::new()).unwrap()
}

/// `upstreams` resets the version, and a plain `http` URL can't negotiate it.
fn as_http2(mut request: Request<String>) -> Request<String> {
    *request.version_mut() = Version::HTTP_2;
    request
}

#[test]
fn a_routine_goaway_fails_no_post_and_no_endpoint() {
    simulate(10, async |net| {
        let (api, host) = (Scripted::start(&net, "a", Script::GoAwayAfter(25)), net.host("client"));
        let endpoints = Endpoints::in_order(["http://a".parse()?]).build(&host)?;
        let layer = ClientLayer::new(&host)?.upstream_endpoints(&endpoints);
        let client = layer.wrap(Client::new(&host).map_request(as_http2));
        let caller = async |_| {
            for _ in 0..5 {
                assert_eq!(client.send(post("/")).await.unwrap().status(), 200);
            }
        };
        join_all((0..16).map(caller)).await;
        assert_eq!(api.handled(), 80);
        assert_eq!(endpoints.stats().endpoints[0].failures, 0);
        Ok(())
    });
}

/// Sends one `POST` to learn the server's stream limit, and then two concurrently. Returns how many of those succeeded, and
/// how many requests the server has handled.
async fn exceed_the_stream_limit(net: &Net, script: Script) -> anyhow::Result<(usize, usize)> {
    let (api, host) = (Scripted::start(net, "a", script), net.host("client"));
    let client = ClientLayer::new(&host)?.wrap(Client::new(&host));
    client.send(post("http://a/")).await?;
    let results = join_all([(); 2].map(|()| client.send(post("http://a/")))).await;
    host.sleep(secs(1)).await;
    Ok((results.iter().flatten().count(), api.handled()))
}

#[test]
fn a_post_that_waits_for_a_stream_survives_a_goaway() {
    simulate(20, async |net| {
        assert_eq!(exceed_the_stream_limit(&net, Script::OneAtATime).await?, (2, 3));
        Ok(())
    });
}

#[test]
fn a_waiting_post_that_a_goaway_includes_is_not_sent_twice() {
    simulate(20, async |net| {
        let (_, handled) = exceed_the_stream_limit(&net, Script::OneAtATimeWithWarning).await?;
        assert!(handled <= 3, "{handled}");
        Ok(())
    });
}

#[test]
fn only_a_declined_post_is_resent_and_at_most_five_times() {
    for (script, is_unsent, sends) in [
        (Script::Reset(REFUSED_STREAM), true, 6),
        (Script::Reset(INTERNAL_ERROR), false, 1),
        (Script::AcceptAndClose, false, 1),
    ] {
        simulate(5, async |net| {
            let (api, host) = (Scripted::start(&net, "a", script), net.host("client"));
            let client = ClientLayer::new(&host)?.wrap(Client::new(&host));
            let error = client.send(post("http://a/")).await.unwrap_err();
            assert_eq!((error.inner().unwrap().is_unsent(), api.handled()), (is_unsent, sends));
            Ok(())
        });
    }
}

#[test]
fn a_declined_stream_is_not_resent() {
    simulate(1, async |net| {
        let api = Scripted::start(&net, "a", Script::Reset(REFUSED_STREAM));
        let host = net.host("client");
        let client = ClientLayer::new(&host)?.streaming().wrap(Client::new(&host));
        let request = post("http://a/").map(|_| axum::body::Body::from("order"));
        assert!(client.send(request).await.unwrap_err().inner().unwrap().is_unsent());
        assert_eq!(api.handled(), 1);
        Ok(())
    });
}

#[test]
fn a_post_leaves_an_endpoint_that_declines_everything() {
    simulate(3, async |net| {
        let _refusing = Scripted::start(&net, "a", Script::Reset(REFUSED_STREAM));
        let (api, host) = (Scripted::start(&net, "b", Script::GoAwayAfter(9)), net.host("client"));
        let layer = ClientLayer::new(&host)?.upstreams(["http://a", "http://b"])?;
        layer.wrap(Client::new(&host).map_request(as_http2)).send(post("/")).await?;
        assert_eq!(api.handled(), 1);
        Ok(())
    });
}
