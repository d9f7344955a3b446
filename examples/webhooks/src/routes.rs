//! The HTTP API. Its handlers only push and look up jobs.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use mtaio::ConfigError;
use mtaio::time::timeout;
use mtaio_jobs::admin::{Admin, AdminBuilder};
use mtaio_jobs::{JobState, PushError};
use mtaio_postgres::PushInTx;

use crate::jobs::{Broadcast, Delivery, Ping, Replay};
use crate::postgres::{self, Database};
use crate::{AnyError, Webhooks};

const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);

impl Webhooks {
    /// The routes for your other services. They have no authentication, so protect them.
    pub fn routes(&self) -> Router {
        Router::new()
            .route("/events", post(accept))
            .route("/broadcasts", post(broadcast))
            .route("/pings", post(ping))
            .route("/pings/{id}", get(ping_result))
            .route("/customers/{customer}/replay", post(replay))
            .route("/live", get(async |State(hooks): State<Self>| Html(hooks.page.html())))
            .route(
                "/live.json",
                get(async |State(hooks): State<Self>| {
                    ([(CONTENT_TYPE, "application/json")], hooks.page.json())
                }),
            )
            .with_state(self.clone())
    }

    /// The admin pages. Use a long, random password, and serve them over TLS.
    pub fn admin_routes(&self, password: &str) -> Result<Router, ConfigError> {
        let build = |admin: AdminBuilder| admin.password(password).allow_actions().build();
        let deliveries = Admin::builder().queue(self.jobs.queue::<Delivery>()?);
        Ok(Router::new()
            .nest_service("/admin", build(deliveries.title("webhooks"))?)
            .nest_service("/jobs", build(self.jobs.admin().title("webhooks: all jobs"))?))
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
