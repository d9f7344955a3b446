//! The HTTP client, with a timeout and a circuit breaker for each customer.

use axum::http::Request;
use axum::http::request::Parts;
use mtaio::Network;
use mtaio::settings::ServiceSettings;
use mtaio_http::{ClientLayer, ClientService};
use mtaio_hyper::{Client, RequestError};
use mtaio_jobs::GiveUp;

use crate::AnyError;

#[derive(Clone)]
pub(crate) struct HookClient(ClientService<Client>);

/// A request extension that selects the customer's circuit breaker.
#[derive(Clone)]
struct Customer(String);

fn customer(request: &Parts) -> String {
    request.extensions.get().map_or_else(String::new, |Customer(name)| name.clone())
}

impl HookClient {
    pub(crate) fn new(rt: &impl Network, settings: &ServiceSettings) -> Result<Self, AnyError> {
        let layer = ClientLayer::with_settings(rt, settings.policy("customer")?)?.key_by(customer);
        Ok(Self(layer.wrap(Client::new(rt))))
    }

    /// Makes one attempt. The layer decides which failures are worth a retry, and the queue honors `Retry-After`.
    pub(crate) async fn post(
        &self,
        customer: &str,
        url: &str,
        idempotency_key: Option<String>,
        body: String,
    ) -> Result<(), AnyError> {
        let mut request = Request::post(url).extension(Customer(customer.to_owned()));
        if let Some(key) = idempotency_key {
            request = request.header("idempotency-key", key);
        }
        let request = request.body(body).map_err(GiveUp::new)?;
        let response = match self.0.send(request).await {
            Ok(response) if response.status().is_success() => return Ok(()),
            Ok(response) => response,
            Err(error) if error.inner().is_some_and(RequestError::is_permanent) => {
                return Err(GiveUp::new(error).into());
            }
            Err(error) => return Err(error.into()),
        };
        match self.0.failure(&response) {
            Some(failure) => Err(failure.into()),
            None if response.status().is_server_error() => {
                Err(format!("status {}", response.status()).into())
            }
            None => Err(GiveUp::new(format!("status {}", response.status())).into()),
        }
    }
}
