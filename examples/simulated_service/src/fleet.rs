use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use http::StatusCode;

/// The upstream service, with the seats of each aircraft. Clones share them.
#[derive(Clone, Debug)]
pub struct Fleet(Arc<Mutex<BTreeMap<String, String>>>);

impl Fleet {
    /// Creates a fleet of one aircraft, `N10156` with 55 seats.
    pub fn new() -> Self {
        Self(Arc::new(Mutex::new([("N10156".to_owned(), "55".to_owned())].into())))
    }

    /// The routes: `GET` and `PUT /seats/{tailnum}`.
    pub fn router(&self) -> Router {
        Router::new().route("/seats/{tailnum}", get(seats).put(change)).with_state(self.clone())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Fleet {
    fn default() -> Self {
        Self::new()
    }
}

async fn seats(State(fleet): State<Fleet>, Path(tailnum): Path<String>) -> (StatusCode, String) {
    match fleet.lock().get(&tailnum) {
        Some(seats) => (StatusCode::OK, seats.clone()),
        None => (StatusCode::NOT_FOUND, String::new()),
    }
}

async fn change(State(fleet): State<Fleet>, Path(tailnum): Path<String>, seats: String) -> String {
    fleet.lock().insert(tailnum, seats.clone());
    seats
}
