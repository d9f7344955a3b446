//! The client of the vendor's API.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use axum::body::{Body, to_bytes};
use axum::http::{Request, Uri};
use mtaio::error::FlattenErr;
use mtaio::monitor::Registry;
use mtaio::policy::{LogErrors, Policy, PolicySettings, UnlessPermanent};
use mtaio::{DynRuntime, GiveUp, Network, RetryAfter};
use mtaio_http::client::retry_after;
use mtaio_hyper::Client;

/// Clones share the connections and the circuit breakers.
#[derive(Clone)]
pub(crate) struct Vendor {
    rt: DynRuntime,
    client: Client,
    url: String,
    lookups: Policy<anyhow::Error>,
    shipments: Policy<anyhow::Error>,
}

impl Vendor {
    pub(crate) fn new(rt: &impl Network, url: &str, registry: &Registry) -> Result<Self> {
        let is_http = |uri: Uri| matches!(uri.scheme_str(), Some("http" | "https"));
        ensure!(url.parse().is_ok_and(is_http), "invalid vendor URL, expected http(s)://HOST");

        let shipments = Policy::standard(rt, LogErrors(UnlessPermanent)).named("shipments")?;
        shipments.apply(&PolicySettings { adaptive_rate: true, ..Default::default() })?;
        let lookups = Policy::standard(rt, LogErrors(UnlessPermanent)).named("lookups")?;
        lookups.apply(&PolicySettings {
            timeout: Some(Duration::from_secs(1)),
            deadline: Some(Duration::from_secs(2)),
            ..Default::default()
        })?;
        registry.watch_policy("shipments", &shipments)?;
        registry.watch_policy("lookups", &lookups)?;

        let url = url.trim_end_matches('/').to_owned();
        Ok(Self { rt: DynRuntime::new(rt), client: Client::new(rt), url, lookups, shipments })
    }

    /// Returns the price in cents, or `None` if the vendor doesn't sell the item.
    pub(crate) async fn price(&self, item: &str) -> Result<Option<u64>> {
        self.lookups.run(|_attempt| self.get_price(item)).await.flatten_err()
    }

    /// Sends an order. The vendor ships only one order for each key, so a retry is safe.
    pub(crate) async fn ship(&self, key: &str, order: &str) -> Result<()> {
        self.shipments.run(|_attempt| self.post_order(key, order)).await.flatten_err()
    }

    async fn get_price(&self, item: &str) -> Result<Option<u64>> {
        let request = Request::get(format!("{}/prices/{item}", self.url)).body(String::new())?;
        let response = self.client.send(request).await?;
        match response.status().as_u16() {
            200 => {
                // A longer body is an error, so raise this limit for larger responses.
                let body = to_bytes(Body::new(response.into_body()), 4096).await?;
                Ok(Some(serde_json::from_slice(&body)?))
            }
            // A wrong URL gives a 404 too, so check your vendor's own error code here.
            404 => Ok(None),
            status => bail!("the vendor responded with {status}"),
        }
    }

    async fn post_order(&self, key: &str, order: &str) -> Result<()> {
        let request = Request::post(format!("{}/shipments", self.url))
            .header("content-type", "application/json")
            .header("idempotency-key", key) // Add your API key in the same way.
            .body(order.to_owned())?;
        let response = self.client.send(request).await?;
        match response.status().as_u16() {
            200..300 => Ok(()),
            400 | 422 => bail!(GiveUp::new("the vendor refused the order")),
            429 => {
                // A longer delay would keep the orders from failing, and so silence their alert.
                let asked = retry_after(&self.rt, response.headers());
                let delay = asked.unwrap_or(Duration::from_secs(1)).min(Duration::from_secs(20));
                bail!(RetryAfter::new(delay, "the vendor responded with 429"))
            }
            // A wrong URL or API key affects all stored orders, so they wait for your fix.
            status => bail!("the vendor responded with {status}"),
        }
    }
}
