//! An HTTP server and its client, on hosts that crash, stall or lose connections.

use axum::Router;
use axum::routing::post;
use http::Request;
use mtaio::policy::Retry;
use mtaio::time::timeout;
use mtaio::{CancellationToken, Runtime, RuntimeExt, Task};
use mtaio_hyper::{Client, Server};
use mtaio_sim::net::Link;

use super::world::{Table, World, ms, secs};

mistakes! {
    a_resent_post_orders_twice: Panicked after "should be stored once" in "reset after";
    a_crash_loses_an_acknowledged_order: Panicked after "should survive" in "`shop` crashes";
    a_timeout_is_taken_for_a_failure: Panicked after "should not be stored" in "`shop` stalls";
    a_handler_unwraps_its_body: Panicked after "the body should be a number";
    the_server_is_never_stopped: Deadlock in "server on shop";
    a_connect_hangs_without_a_timeout: Panicked after "within a second" in "http-client-connect";
}

/// Starts a server that passes each request's body to `order`.
fn serve<F>(
    w: &World,
    stop: &CancellationToken,
    order: impl Fn(String) -> F + Clone + Send + Sync + 'static,
) -> Task<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    let shop = w.host("shop");
    let router = Router::new().route("/orders", post(order));
    let serving = Server::bind(&shop, "0.0.0.0:80").unwrap().serve(router, stop);
    shop.spawn_named("server", async move { serving.await.unwrap() })
}

/// Starts a server that stores each order. With `deduplicates`, an order is its own idempotency key.
fn serve_orders(w: &World, deduplicates: bool) -> Table {
    let orders = Table::default();
    let stored = orders.clone();
    let store = move |order: String| {
        if !(deduplicates && stored.contains(&order)) {
            stored.insert(order);
        }
        async {}
    };
    serve(w, &CancellationToken::new(), store).detach();
    orders
}

async fn order(w: &World, body: impl ToString) -> anyhow::Result<()> {
    let request = Request::post("http://shop/orders").body(body.to_string())?;
    let response = Client::new(&w.host("customer")).send(request).await?;
    anyhow::ensure!(response.status().is_success(), "{}", response.status());
    Ok(())
}

async fn a_resent_post_orders_twice(w: World) {
    w.net.set_all_links(Link::new().latency(ms(1)).resets(0.5));
    let orders = serve_orders(&w, w.is_fixed);
    let retry = Retry::builder().unlimited_attempts().any_error().build().unwrap();
    for _ in 0..3 {
        let id = w.rt.entropy();
        retry.run(&w.rt, |_| order(&w, id)).await.unwrap();
    }
    assert_eq!(orders.len(), 3, "each order should be stored once");
}

async fn a_crash_loses_an_acknowledged_order(w: World) {
    let orders = Table::default();
    let store = {
        let w = w.clone();
        let orders = orders.clone();
        move |order: String| {
            let shop = w.host("shop");
            let orders = orders.clone();
            let writing = shop.clone().spawn_named("write", async move {
                shop.sleep(ms(20)).await;
                orders.insert(order);
            });
            async move { if w.is_fixed { writing.await.unwrap() } else { writing.detach() } }
        }
    };
    serve(&w, &CancellationToken::new(), store).detach();

    order(&w, "tea").await.unwrap();
    w.query().await;
    w.net.host("shop").crash();
    assert!(orders.contains("tea"), "an acknowledged order should survive");
}

async fn a_timeout_is_taken_for_a_failure(w: World) {
    let orders = Table::default();
    let store = {
        let w = w.clone();
        let orders = orders.clone();
        move |order: String| {
            orders.insert(order);
            if w.sim.buggify(0.5) {
                w.net.host("shop").stall(secs(10));
            }
            w.host("shop").sleep(ms(5))
        }
    };
    serve(&w, &CancellationToken::new(), store).detach();

    let has_timed_out = timeout(&w.rt, secs(2), order(&w, "tea")).await.is_err();
    let has_failed = has_timed_out && !(w.is_fixed && orders.contains("tea"));
    assert!(!(has_failed && orders.contains("tea")), "a failed order should not be stored");
}

async fn a_handler_unwraps_its_body(w: World) {
    let is_fixed = w.is_fixed;
    let store = move |body: String| async move {
        let body = if is_fixed { body.trim() } else { &body };
        body.parse::<u32>().expect("the body should be a number");
    };
    serve(&w, &CancellationToken::new(), store).detach();

    let retry = Retry::builder().max_attempts(5).any_error().build().unwrap();
    retry.run(&w.rt, |_| order(&w, "7\n")).await.unwrap();
}

async fn the_server_is_never_stopped(w: World) {
    let stop = CancellationToken::new();
    let server = serve(&w, &stop, |_| async {});
    order(&w, "tea").await.unwrap();
    if w.is_fixed {
        stop.cancel();
    }
    server.await.unwrap();
}

async fn a_connect_hangs_without_a_timeout(w: World) {
    w.net.set_all_links(Link::new().latency(ms(1)).hanging_connects(0.2));
    serve_orders(&w, true);
    let limit = if w.is_fixed { ms(50) } else { secs(60) };
    while !matches!(timeout(&w.rt, limit, order(&w, w.rt.entropy())).await, Ok(Ok(()))) {}
    assert!(w.elapsed() < secs(1), "the order should be placed within a second");
}
