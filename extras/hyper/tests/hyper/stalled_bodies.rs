//! Request bodies that stop arriving.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use futures_util::{AsyncWriteExt, StreamExt, stream};
use http::{Request, Version};
use http_body_util::BodyExt;
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_hyper::{Client, Server};
use mtaio_runtime::Network;
use mtaio_sim::net::Net;

use crate::common::*;

const PARTIAL: &[u8] = b"POST /echo HTTP/1.1\r\nhost: api\r\ncontent-length: 100\r\n\r\nhalf";

fn echo() -> Router {
    hello().route("/echo", post(async |body: String| body))
}

/// Sends a byte after each of the `pauses`, and returns the response's status.
async fn upload(
    net: &Net,
    version: Version,
    content_type: &str,
    pauses: Vec<Duration>,
) -> anyhow::Result<u16> {
    let host = net.host("client");
    let client = Client::new(&host);
    let chunks = stream::iter(pauses).then(move |pause| host.sleep(pause));
    let body = Body::from_stream(chunks.map(|()| Ok::<_, Infallible>("x")));

    let request = Request::post("http://api/echo").version(version);
    let response = client.send(request.header("content-type", content_type).body(body)?).await?;
    Ok(response.status().as_u16())
}

#[test]
fn stalled_uploads_lock_out_other_clients_only_until_the_idle_timeout() {
    simulate(5, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder().max_connections(3), echo());
        let host = net.host("client");
        let start = host.now();

        let mut stalled = Vec::new();
        for _ in 0..3 {
            let mut stream = host.connect("api:80").await?;
            stream.write_all(PARTIAL).await?;
            stalled.push(stream);
        }

        let client = Client::new(&host);
        timeout(&host, secs(100), fetch(&client, Version::HTTP_11, "http://api/")).await??;
        for mut stream in stalled {
            read_until(&mut stream, "400 Bad Request").await;
            closed(stream).await;
        }
        assert_eq!((host.now() - start).as_secs(), 75);
        Ok(())
    });
}

#[test]
fn an_upload_may_be_slow_but_only_a_grpc_stream_may_pause_for_longer() {
    for (version, content_type, pause, expected) in [
        (Version::HTTP_11, "text/plain", 70, 200),
        (Version::HTTP_11, "text/plain", 80, 400),
        (Version::HTTP_11, "application/grpc", 80, 400),
        (Version::HTTP_2, "text/plain", 70, 200),
        (Version::HTTP_2, "text/plain", 80, 400),
        (Version::HTTP_2, "application/grpc", 600, 200),
        (Version::HTTP_2, "application/connect+proto", 600, 200),
    ] {
        simulate(3, async |net| {
            let _api = Running::simulated(&net, "api", Server::builder(), echo());
            let pauses = vec![secs(0), secs(pause), secs(pause), secs(pause)];
            let status = upload(&net, version, content_type, pauses).await?;
            assert_eq!(status, expected, "{version:?}, {content_type}, {pause} s");
            Ok(())
        });
    }
}

#[test]
fn the_time_in_which_a_handler_does_not_await_its_body_does_not_count() {
    for version in VERSIONS {
        simulate(3, async |net| {
            let api = net.host("api");
            let handler = async move |mut body: Body| {
                api.sleep(secs(200)).await;
                while let Some(frame) = body.frame().await {
                    frame.unwrap();
                    api.sleep(secs(200)).await;
                }
            };
            let router = Router::new().route("/echo", post(handler));
            let _api = Running::simulated(&net, "api", Server::builder(), router);

            let pauses = vec![secs(0), secs(460), secs(260)];
            assert_eq!(upload(&net, version, "text/plain", pauses).await?, 200);
            Ok(())
        });
    }
}

#[test]
fn an_upload_survives_a_stall_of_the_server() {
    simulate(10, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), echo());
        let host = net.host("client");
        let mut stream = host.connect("api:80").await?;
        stream.write_all(PARTIAL).await?;
        host.sleep(secs(1)).await;

        net.host("api").stall(secs(300));
        stream.write_all(&[b'x'; 96]).await?;
        assert_eq!(read_until(&mut stream, "\r\n").await, "HTTP/1.1 200 OK\r\n");
        Ok(())
    });
}

async fn a_stalled_upload_is_closed(rt: impl Network) -> anyhow::Result<()> {
    let server = Running::local(&rt, Server::builder().idle_timeout(millis(200)), echo());
    let mut stream = rt.dial("127.0.0.1", server.address.port()).await?;
    stream.write_all(PARTIAL).await?;

    timeout(&rt, secs(30), read_until(&mut stream, "400 Bad Request")).await?;
    closed(stream).await;
    Ok(())
}
on_tokio_and_smol!(a_stalled_upload_is_closed);
