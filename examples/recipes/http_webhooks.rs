// A job that delivers webhooks, so that one customer's outage doesn't delay the other customers. It
// needs `bytes`, `http`, `mtaio-http`, `mtaio-jobs`, `reqwest` and `serde`.
//
// Register `handle`, and pass a `client` to the workers. The queue retries failed deliveries, so
// the client's retries are off. `key_by` gives each customer a circuit breaker, even if several
// customers share a host. A healthy customer also gets at most 16 concurrent deliveries, across all
// instances, so raise that limit for busy customers.
//
// Once a customer has 100,000 unfinished jobs or 1,000 dead jobs, the queue rejects that customer's
// new events. Dead jobs stay after the customer recovers, so retry or remove them, or set a
// retention. If ten customers each have 100,000 unfinished jobs, the whole queue is full.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::request::Parts;
use mtaio::Runtime;
use mtaio::policy::PolicySettings;
use mtaio_http::{ClientLayer, ClientService, Convert};
use mtaio_jobs::{GiveUp, Job, JobExt, JobKind, JobQueueBuilder, Push};

const MAX_AGE: Duration = Duration::from_hours(24);

#[derive(serde::Serialize, serde::Deserialize)]
struct Delivery {
    customer: String,
    url: String,
    event: String,
}

impl JobKind for Delivery {
    const NAME: &str = "webhooks";

    fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
        queue
            .timeout(Duration::from_mins(1))
            .wait_out_outages(MAX_AGE) // While a customer is down, its jobs keep their attempts.
            .max_running_per_group(16) // Run more workers than this, such as 64.
            .max_jobs_per_group(100_000) // One customer can't fill the queue,
            .max_dead_per_group(1_000) // not even with dead jobs.
    }

    fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
        // A group should stand for one service. If a customer's URLs fail independently, use the
        // URL's id as both the group and the breaker's key.
        push.group(&self.customer)
    }
}

/// The job's handler.
async fn handle(job: Job<Delivery>, client: Client) -> Result<(), AnyError> {
    let customer = Customer(job.customer.clone());
    let key = job.idempotency_key_with_kind(); // It stays the same across attempts.
    deliver(&client, &job.url, customer, &key, job.event.clone().into()).await?;
    Ok(())
}

type AnyError = Box<dyn Error + Send + Sync>;
type Client = ClientService<Convert<reqwest::Client, reqwest::Request, reqwest::Body>>;

#[derive(Clone)]
struct Customer(String);

fn client(rt: &impl Runtime) -> Result<Client, AnyError> {
    let customer =
        |request: &Parts| request.extensions.get().map_or(String::new(), |Customer(id)| id.clone());
    let settings = PolicySettings { retry: None, ..PolicySettings::default() };
    // A redirect would turn the `POST` into a `GET`, and the job would succeed without its event.
    let http = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).build()?;
    Ok(ClientLayer::with_settings(rt, &settings)?.key_by(customer).wrap(Convert::new(http)))
}

async fn deliver(
    client: &Client,
    url: &str,
    customer: Customer,
    key: &str,
    event: Bytes,
) -> Result<(), AnyError> {
    // `Convert` doesn't send a URL's `user:password@`. Use an `Authorization` header.
    let request =
        Request::post(url).header("idempotency-key", key).extension(customer).body(event)?;
    let response = client.send(request).await?;
    if let Some(failure) = client.failure(&response) {
        return Err(failure.into()); // The queue honors `Retry-After`.
    }

    let status = response.status();
    match status.as_u16() {
        200..300 => Ok(()),
        // The customer refuses this event. As a plain error, that could look like an outage.
        400 | 413 | 422 => Err(GiveUp::new(status.to_string()).into()),
        // A wrong URL or password affects all events, and the customer may still fix it.
        _ => Err(status.to_string().into()),
    }
}
