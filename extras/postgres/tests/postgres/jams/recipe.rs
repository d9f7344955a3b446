//! The guide's program for `Idempotency-Key` and `Once`.

use std::convert::Infallible;

use http::Request;
use http_body_util::Full;
use mtaio::RuntimeExt;
use mtaio::time::timeout;
use mtaio_test::callers::Callers;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::ms;
use mtaio_tokio::Tokio;
use tower_layer::Layer;
use tower_service::Service;

use super::{Payments, secs};
use crate::proxy::Proxy;
use crate::server::Server;

include!("../../../../../examples/recipes/postgres_node.rs");

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_guides_node_holds_calls_in_an_outage_and_serves_keys_and_claims_afterwards()
-> anyhow::Result<()> {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    let rt = &Tokio::current()?;
    let server = Server::start();
    let proxy = Proxy::start(rt, server.port()).await?;
    let (layer, reports) = open(rt, &proxy.url()).await?;

    let is_replayed = async || {
        let request = Request::post("/payments").header("idempotency-key", "8e03978e");
        let request = request.extension(User("ada".into())).body(Full::default());
        let response: Result<_, Infallible> =
            layer.layer(Payments).call(request.expect("valid request")).await;
        response.is_ok_and(|response| response.headers().contains_key("idempotent-replayed"))
    };
    let has_held =
        || log.events().iter().any(|event| event.line(event.target).contains("are held back"));

    let scenario = async {
        proxy.set_down(true);
        while !has_held() {
            let callers = Callers { every: ms(25), leave_after: secs(2), during: secs(3) };
            let visits = callers.run(rt, async |_| reports.claim("during").await).await;
            assert_eq!(visits.arrived(..).served, 0);
        }

        proxy.set_down(false);
        while !is_replayed().await || !matches!(reports.claim("after").await, Ok(None)) {
            rt.sleep(ms(100)).await;
        }
    };
    Ok(timeout(rt, secs(200), scenario).await?)
}
