//! A stand-in for the vendor, for tests and for trying the shop. It sells only tea.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::Value;

/// The vendor. Clones share the shipped orders.
#[derive(Clone, Debug, Default)]
pub struct FakeVendor(Arc<Mutex<Shipments>>);

/// The orders by their idempotency keys.
type Shipments = BTreeMap<HeaderValue, Value>;

impl FakeVendor {
    /// Returns the vendor's API.
    pub fn routes(&self) -> Router {
        Router::new()
            .route("/prices/tea", get(async || "450"))
            .route("/shipments", post(ship))
            .with_state(self.clone())
    }

    /// Returns the sorted ids of the shipped orders.
    pub fn shipped(&self) -> Vec<String> {
        let shipments = self.lock();
        let ids = shipments.values().filter_map(|order| order["id"].as_str());
        let mut ids: Vec<_> = ids.map(str::to_owned).collect();
        ids.sort();
        ids
    }

    fn lock(&self) -> MutexGuard<'_, Shipments> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn ship(vendor: State<FakeVendor>, head: HeaderMap, Json(order): Json<Value>) -> StatusCode {
    let Some(key) = head.get("idempotency-key") else {
        return StatusCode::BAD_REQUEST;
    };
    if order["item"] != "tea" {
        return StatusCode::UNPROCESSABLE_ENTITY;
    }

    vendor.lock().entry(key.clone()).or_insert_with(|| {
        tracing::info!("shipped {order}");
        order
    });
    StatusCode::CREATED
}
