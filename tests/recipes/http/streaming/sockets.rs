//! The gateway on real sockets, for what depends on the HTTP server: disconnects and the drain.

#![allow(dead_code, reason = "`main` binds a fixed port")]

use std::net::SocketAddr;

use futures::future::join;
use futures::stream::{self, StreamExt};
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::gateway::{Gateway, QUOTA};
use crate::support::streams::{End, Reply};
use crate::support::{MINUTE, SECOND};

recipe!("examples/recipes/streaming_drain.rs");

/// Runs `client` beside the server, which shuts down once `signal` is cancelled.
async fn with_server<T>(
    gateway: &Gateway,
    signal: &CancellationToken,
    client: impl AsyncFnOnce(SocketAddr) -> T,
) -> T {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let rt = Tokio::current().unwrap();
    let server = async {
        serve(&rt, listener, gateway.router_for("a"), signal.cancelled()).await.unwrap();
        assert_eq!(gateway.open.now(), 0, "the server should wait for its replies");
    };

    let both = tokio::time::timeout(5 * MINUTE, join(server, client(address)));
    both.await.expect("the test should not hang").1
}

async fn post(client: &reqwest::Client, address: SocketAddr) -> reqwest::Response {
    client.post(format!("http://{address}/chat")).send().await.unwrap()
}

fn client() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().build().unwrap()
}

#[tokio::test]
async fn a_client_that_disconnects_before_the_last_chunk_gets_at_most_its_quota() {
    const TOKENS: usize = 2_000;
    let rt = Tokio::current().unwrap();
    let reply = Reply { chunks: 2, bytes: 2 * TOKENS, interval: Duration::ZERO, end: End::Stalls };
    let gateway = Gateway::new(&Tokio::current().unwrap(), move |_, _| reply.stream(&rt));

    let signal = CancellationToken::new();
    let replies = with_server(&gateway, &signal, async |address| {
        let client = client();
        let mut replies = 0;
        while replies <= QUOTA / TOKENS {
            let mut response = post(&client, address).await;
            if response.status() == 429 {
                break;
            }
            let mut bytes = 0;
            while bytes < 4 * TOKENS {
                bytes += response.chunk().await.unwrap().unwrap().len();
            }
            replies += 1;

            drop(response);
            while gateway.open.now() > 0 {
                tokio::task::yield_now().await;
            }
        }
        signal.cancel();
        replies
    })
    .await;

    assert_eq!(replies * TOKENS, QUOTA);
    // If the disconnect didn't end a reply, its idle timeout would, with an error.
    assert_eq!([gateway.requests("200"), gateway.requests("error")], [replies, 0]);
}

#[tokio::test]
async fn a_deploy_delivers_all_30_chunks_of_an_open_reply() {
    let rt = Tokio::current().unwrap();
    let is_closed = CancellationToken::new();
    let resume = is_closed.clone();
    let gateway = Gateway::new(&Tokio::current().unwrap(), move |_, _| {
        let chunks = |chunks| Reply { chunks, bytes: 1, interval: SECOND / 100, end: End::Whole };
        let rest = chunks(29).stream(&rt);
        let resume = resume.clone();
        let rest = stream::once(async move {
            resume.cancelled().await;
            rest
        });
        chunks(1).stream(&rt).chain(rest.flatten()).boxed()
    });

    let signal = CancellationToken::new();
    let body = with_server(&gateway, &signal, async |address| {
        let response = post(&client(), address).await;
        signal.cancel();
        while TcpStream::connect(address).await.is_ok() {
            sleep(SECOND / 20).await;
        }

        is_closed.cancel();
        response.text().await.unwrap()
    })
    .await;
    assert_eq!(body, "data: x\n\n".repeat(30) + "event: done\ndata: [DONE]\n\n");
}
