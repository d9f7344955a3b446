//! The HTTP API. Its handlers only push and look up jobs.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use mtaio::time::timeout;
use mtaio_jobs::{JobState, PushError};
use mtaio_postgres::PushInTx;
use serde::Serialize;

use crate::jobs::{Broadcast, Delivery, Ping, Replay};
use crate::postgres::{self, Database};
use crate::{AnyError, Webhooks};

const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);

impl Webhooks {
    /// The routes for events and for administrators. They have no authentication, so protect them.
    pub fn routes(&self) -> Router {
        Router::new()
            .route("/events", post(accept))
            .route("/broadcasts", post(broadcast))
            .route("/pings", post(ping))
            .route("/pings/{id}", get(ping_result))
            .route("/customers/{customer}/replay", post(replay))
            .nest_service("/admin", self.deliveries_admin.clone())
            .nest_service("/jobs", self.jobs_admin.clone())
            .route("/dead", get(dead))
            .route("/dead/{id}/repeat", post(repeat))
            .route("/live", get(async |State(hooks): State<Self>| Html(hooks.page.html())))
            .route(
                "/live.json",
                get(async |State(hooks): State<Self>| {
                    ([(CONTENT_TYPE, "application/json")], hooks.page.json())
                }),
            )
            .with_state(self.clone())
    }
}

/// Stores an event. The sender may retry the request: the same event is delivered once.
async fn accept(
    State(hooks): State<Webhooks>,
    Json(delivery): Json<Delivery>,
) -> Result<StatusCode, Failure> {
    if let Some(database) = &hooks.database {
        let stored = push_and_record(&hooks, database, &delivery);
        timeout(&hooks.rt, TRANSACTION_TIMEOUT, stored).await??;
    } else {
        hooks.jobs.push(&delivery).await?;
    }
    Ok(StatusCode::ACCEPTED)
}

/// The job and the row commit together, so an event is billed if and only if it is queued.
async fn push_and_record(
    hooks: &Webhooks,
    database: &Database,
    delivery: &Delivery,
) -> Result<(), AnyError> {
    let mut connection = database.connection().await?;
    let mut tx = connection.transaction().await?;
    hooks.jobs.push(delivery).in_tx(&mut tx).await?;
    postgres::record(&tx, std::slice::from_ref(delivery)).await?;
    Ok(tx.commit().await?)
}

async fn broadcast(
    State(hooks): State<Webhooks>,
    Json(broadcast): Json<Broadcast>,
) -> Result<StatusCode, Failure> {
    hooks.jobs.push(&broadcast).await?;
    Ok(StatusCode::ACCEPTED)
}

/// Responds with the id of the ping.
async fn ping(
    State(hooks): State<Webhooks>,
    Json(ping): Json<Ping>,
) -> Result<(StatusCode, String), Failure> {
    Ok((StatusCode::ACCEPTED, hooks.jobs.push(&ping).await?.id))
}

async fn ping_result(
    State(hooks): State<Webhooks>,
    Path(id): Path<String>,
) -> Result<Response, Failure> {
    let status = hooks.jobs.queue::<Ping>()?.status(&id).await?;
    Ok(match (status.result::<String>()?, status.state) {
        (Some(outcome), _) => outcome.into_response(),
        (None, JobState::Waiting | JobState::Running | JobState::Delayed) => {
            StatusCode::ACCEPTED.into_response()
        }
        (None, _) => StatusCode::NOT_FOUND.into_response(),
    })
}

async fn replay(
    State(hooks): State<Webhooks>,
    Path(customer): Path<String>,
) -> Result<StatusCode, Failure> {
    hooks.jobs.push(&Replay { customer }).await?;
    Ok(StatusCode::ACCEPTED)
}

/// A delivery that failed permanently, as shown to administrators.
#[derive(Serialize)]
struct DeadDelivery {
    id: String,
    attempts: u32,
    error: String,
    delivery: Option<Delivery>,
}

async fn dead(State(hooks): State<Webhooks>) -> Result<Json<Vec<DeadDelivery>>, Failure> {
    let deliveries = hooks.jobs.queue::<Delivery>()?;
    let shown = deliveries.dead(0, 100).await?.into_iter().map(|job| {
        let delivery = deliveries.decode(&job).ok();
        DeadDelivery { id: job.id, attempts: job.attempts, error: job.error, delivery }
    });
    Ok(Json(shown.collect()))
}

async fn repeat(
    State(hooks): State<Webhooks>,
    Path(id): Path<String>,
) -> Result<StatusCode, Failure> {
    let was_dead = hooks.jobs.queue::<Delivery>()?.retry(&id).await?;
    Ok(if was_dead { StatusCode::ACCEPTED } else { StatusCode::NOT_FOUND })
}

/// The error of a request: 400 for an invalid job, and 503 for anything that the sender should retry.
struct Failure(AnyError);

impl<E: Into<AnyError>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status = match self.0.downcast_ref() {
            Some(PushError::Store { .. }) | None => StatusCode::SERVICE_UNAVAILABLE,
            Some(_) => StatusCode::BAD_REQUEST,
        };
        (status, self.0.to_string()).into_response()
    }
}
