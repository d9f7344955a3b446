//! A small HTTP server for the browser.

use std::io;
use std::net::SocketAddr;

use http::Request;
use mtaio_jobs::admin::Admin;
use smol::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use smol::net::{TcpListener, TcpStream};
use smol::stream::StreamExt;

use super::send;

/// Serves `admin` below `/ops/jobs` on a free port, until the task is dropped.
pub(super) fn serve(admin: Admin) -> (String, smol::Task<()>) {
    serve_with(admin, "")
}

/// Like [`serve`], but adds these lines to the head of each response, as a proxy might.
pub(super) fn serve_with(admin: Admin, headers: &'static str) -> (String, smol::Task<()>) {
    serve_current(move || admin.clone(), headers)
}

/// Like [`serve_with`], but asks for the service at each request, so that a test can replace it.
pub(super) fn serve_current(
    admin: impl Fn() -> Admin + Send + Sync + 'static,
    headers: &'static str,
) -> (String, smol::Task<()>) {
    let listener =
        smol::block_on(TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0)))).unwrap();
    let url = format!("http://{}/ops/jobs", listener.local_addr().unwrap());
    let task = smol::spawn(async move {
        // Connections end with the server, or one that the browser opened early could still get a
        // response.
        let connections = smol::Executor::new();
        let accept = async {
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(respond(stream, admin(), headers)).detach();
            }
        };
        connections.run(accept).await;
    });
    (url, task)
}

async fn respond(mut stream: TcpStream, admin: Admin, headers: &str) -> io::Result<()> {
    let mut reader = BufReader::new(stream.clone());
    let mut lines = (&mut reader).lines();
    let Some(first) = lines.try_next().await? else { return Ok(()) };
    let words: Vec<&str> = first.split(' ').collect();
    let path = words[1].strip_prefix("/ops/jobs").expect("the page should stay below its own path");
    let mut request =
        Request::builder().method(words[0]).uri(if path.is_empty() { "/" } else { path });
    while let Some((name, value)) =
        lines.try_next().await?.as_deref().and_then(|line| line.split_once(": "))
    {
        request = request.header(name, value);
    }
    let (head, body) = send(&admin, request).await.into_parts();
    let mut text = format!(
        "HTTP/1.1 {}\r\nconnection: close\r\ncontent-length: {}\r\n",
        head.status,
        body.len()
    );
    for (name, value) in &head.headers {
        text += &format!("{name}: {}\r\n", value.to_str().unwrap());
    }
    stream.write_all(format!("{text}{headers}\r\n{body}").as_bytes()).await?;
    // Closing with an unread request body would reset the connection.
    smol::io::copy(reader, smol::io::sink()).await.map(drop)
}
