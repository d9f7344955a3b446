//! Checks what the guide's page "A service" says about the shop. A copy doesn't need these tests.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../common/mod.rs"]
mod common;
mod page;
#[cfg(unix)]
mod process;
mod simulated;

use mtaio::{Network, RuntimeExt};

fn order(id: &str, item: &str, quantity: i64) -> String {
    serde_json::json!({ "id": id, "item": item, "quantity": quantity }).to_string()
}

/// Places orders for tea concurrently, and returns their ids and statuses. The status is 0 if
/// there was no response.
async fn flood(rt: &impl Network, url: &str, orders: usize) -> Vec<(String, u16)> {
    let place = |number| {
        let client = rt.clone();
        let url = url.to_owned();
        rt.spawn(async move {
            let id = format!("flood-{number:04}");
            let status = common::post(&client, &url, &order(&id, "tea", 1)).await.unwrap_or(0);
            (id, status)
        })
    };

    let mut results = Vec::new();
    for task in Vec::from_iter((0..orders).map(place)) {
        results.push(task.await.unwrap());
    }
    results
}

fn with_status(results: &[(String, u16)], status: u16) -> Vec<String> {
    results.iter().filter(|result| result.1 == status).map(|result| result.0.clone()).collect()
}
