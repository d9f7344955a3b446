//! A server that is shut down while a request is in its pipeline.

use http::Request;
use mtaio::RuntimeExt;
use mtaio::pipeline::{Stage, pipeline};
use mtaio_hyper::{Client, DrainTimeout};

use crate::jobs::simulated::{call, net, sim, simulate, sleep};
use crate::support::{Fault, SECOND, Service};

recipe!("examples/recipes/hyper_flush.rs");

const DATABASE: Service = Service("database");
const LOG: Service = Service("log");

struct Store;

impl Stage<String> for Store {
    type Out = u64;
    type Err = anyhow::Error;

    async fn process(&self, _order: String) -> anyhow::Result<u64> {
        call(DATABASE, 0).await.map(|()| 0)
    }

    async fn close(&self) -> anyhow::Result<()> {
        call(LOG, 0).await
    }
}

async fn shut_down_during_a_request() -> anyhow::Result<()> {
    let host = net().host("shop");
    let orders = pipeline::<anyhow::Error>().then(Store).open(&host).await?;
    let shared = orders.clone();
    let order = async move || shared.process("tea".to_owned()).await.is_ok().to_string();
    let server = Server::builder().bind(&host, "0.0.0.0:80")?;

    let request = Request::post("http://shop/").body(String::new())?;
    let _response = host.spawn(Client::new(&host).send(request));
    serve(&host, server, axum::Router::new().fallback(order), orders, sleep(SECOND)).await
}

#[test]
fn the_pipeline_is_flushed_although_a_request_hangs() {
    simulate(async || {
        DATABASE.start_incident(Fault::Hang);
        let error = shut_down_during_a_request().await.unwrap_err();
        assert!(error.chain().any(|cause| cause.is::<DrainTimeout>()), "{error:#}");
        assert_eq!(LOG.succeeded().len(), 1);
        Ok(())
    });
}

#[test]
fn a_slow_request_finishes_and_a_failed_flush_is_reported() {
    simulate(async || {
        DATABASE.start_incident(Fault::Delay(4 * SECOND));
        LOG.start_incident(Fault::Fail);
        let error = shut_down_during_a_request().await.unwrap_err();
        assert!(format!("{error:#}").contains("log is down"), "{error:#}");
        assert_eq!(DATABASE.succeeded().len(), 1);
        Ok(())
    });
}

#[test]
fn a_flush_that_hangs_is_reported() {
    simulate(async || {
        LOG.hang_once();
        let start = sim().now();
        let error = shut_down_during_a_request().await.unwrap_err();
        assert!(error.to_string().contains("the stages did not close within"), "{error:#}");
        assert!(sim().now() - start <= 10 * SECOND);
        Ok(())
    });
}
