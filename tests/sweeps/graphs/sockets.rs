//! The page's service with reqwest, on real sockets.

#![allow(dead_code, reason = "`main` binds a fixed port")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::net::TcpSocket;

use crate::support::MINUTE;

recipe!("examples/recipes/call_graph_service.rs");

/// Serves on a free port, and returns the URL.
async fn serve(router: Router) -> anyhow::Result<String> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, router).into_future());
    Ok(url)
}

/// Serves the page's service in front of `urls`.
async fn middle(http: &reqwest::Client, urls: &[&str]) -> anyhow::Result<String> {
    let rt = Tokio::current()?;
    let next = Upstream::new(&rt, http, urls, MINUTE)?;
    let router = Router::new().route("/{status}", any(forward).with_state(next));
    serve(protect(&rt, router, 2 * MINUTE, PEAK_PER_SECOND)?).await
}

#[tokio::test]
async fn requests_are_forwarded_past_a_dead_instance_and_statuses_say_who_has_failed()
-> anyhow::Result<()> {
    let calls = Arc::new(AtomicU32::new(0));
    let echo = async |State(calls): State<Arc<AtomicU32>>, head: Parts, body: Bytes| {
        calls.fetch_add(1, Ordering::Relaxed);
        let status: StatusCode = head.uri.path()[1..].parse().unwrap();
        (status, [("x-tenant", head.headers["x-tenant"].clone())], body)
    };
    let last = serve(Router::new().fallback(echo).with_state(Arc::clone(&calls))).await?;

    // A port that is bound but not listening refuses connections.
    let socket = TcpSocket::new_v4()?;
    socket.bind("127.0.0.1:0".parse()?)?;
    let dead = format!("http://{}", socket.local_addr()?);

    let http = reqwest::Client::builder().no_proxy().build()?;
    let service = middle(&http, &[&dead, &last]).await?;
    let post = |url: String| http.post(url).header("x-tenant", "ada").body("order").send();

    for (status, expected) in [(201, 201), (404, 404), (429, 429), (503, 504), (504, 504)] {
        let response = post(format!("{service}/{status}")).await?;
        assert_eq!(response.status(), expected);
        assert_eq!(calls.swap(0, Ordering::Relaxed), 1, "a `POST` should arrive once");
        if status == expected && status < 500 {
            assert_eq!(response.headers()["x-tenant"], "ada");
            assert_eq!(response.text().await?, "order");
        }
    }

    let cut_off = middle(&http, &[&dead]).await?;
    assert_eq!(post(format!("{cut_off}/200")).await?.status(), 503);
    Ok(())
}

#[tokio::test]
async fn a_path_that_leaves_the_base_url_is_the_clients_fault() -> anyhow::Result<()> {
    let last = serve(Router::new().fallback(async || ())).await?;
    let http = reqwest::Client::builder().no_proxy().build()?;
    let next = Upstream::new(&Tokio::current()?, &http, &[&last], MINUTE)?;

    for (path, expected) in [("/orders/%2e%2e", 400), ("/../admin", 400), ("/orders/7", 200)] {
        let response = next.call(Request::get(path).body(Bytes::new())?).await;
        assert_eq!(response.map_or_else(|status| status, |ok| ok.status()), expected, "{path}");
    }
    Ok(())
}
