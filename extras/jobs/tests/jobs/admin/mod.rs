//! The admin service. The webhook example tests it inside axum.

mod access;
mod actions;
mod application;
mod audit;
mod confirmed;
mod counted;
mod incident;
mod input;
mod load;
mod moving_rows;
mod navigation;
mod outage;
mod overview;
mod page;
mod providers;
mod queries;
mod questions;
mod refusals;
mod removals;
mod repair;
mod requests;
mod searches;
mod secrets;
mod server;
mod shop;
mod slow_in_a_browser;
mod status;
mod stores;
mod views;
mod waiting_groups;

use std::time::Duration;

use http::{Request, Response};
use mtaio_jobs::admin::{Admin, AdminBuilder};
use mtaio_jobs::{GiveUp, Job, JobQueue, MemoryStore};
use mtaio_runtime::Runtime;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tower_service::Service;

const HOUR: Duration = Duration::from_hours(1);

/// Names that are easily mangled in a URL or a page.
const ODD_NAMES: [&str; 12] = [
    "a/b/../c",
    ".",
    "..",
    "=.",
    "100%",
    "%2F",
    "nul\0byte",
    "a+b c?d=e&f#g",
    "retry",
    "\u{202e}שלום 🦀",
    "</script><img src=x onerror=\"window.injected=1\">",
    "'\"\\\n",
];

fn queue(rt: &impl Runtime, name: &str) -> JobQueue<String> {
    JobQueue::builder(name).build(rt, MemoryStore::new()).unwrap()
}

fn admin_of(queue: &JobQueue<String>) -> AdminBuilder {
    Admin::builder().authorize(|_| true).queue(queue)
}

/// Turns the queue's ready jobs into dead jobs, whose error is their value.
async fn give_up_on_all(queue: &JobQueue<String>) {
    let give_up = async |job: Job<String>| Err::<(), _>(GiveUp::new(job.into_inner()));
    queue.run(1, give_up).until_idle().await.into_result().unwrap();
}

/// Adds dead jobs with this error. Their ids are the error, `-` and a number.
async fn kill(queue: &JobQueue<String>, error: &str, jobs: usize) {
    let error = error.to_owned();
    let pushes = (0..jobs).map(|number| queue.push(&error).id(format!("{error}-{number}")));
    queue.push_all(pushes).await.unwrap();
    give_up_on_all(queue).await;
}

fn encode(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

async fn send(admin: &Admin, request: http::request::Builder) -> Response<String> {
    let Ok(response) = admin.clone().call(request.body(()).unwrap()).await;
    response
}

fn parse(response: &Response<String>) -> (u16, Value) {
    assert_eq!(response.headers()["content-type"], "application/json");
    (response.status().as_u16(), serde_json::from_str(response.body()).unwrap())
}

async fn try_get(admin: &Admin, path: &str) -> (u16, Value) {
    parse(&send(admin, Request::get(path)).await)
}

async fn get(admin: &Admin, path: &str) -> Value {
    let (status, body) = try_get(admin, path).await;
    assert_eq!(status, 200, "{path}: {body}");
    body
}

async fn post(admin: &Admin, path: &str) -> (u16, Value) {
    parse(&send(admin, Request::post(path).header("content-type", "application/json")).await)
}

fn changed(changed: bool) -> (u16, Value) {
    (200, serde_json::json!({ "changed": changed }))
}

fn error(status: u16, message: &str) -> (u16, Value) {
    (status, serde_json::json!({ "error": message }))
}

/// One text field of each item of an array.
fn each<'a>(items: &'a Value, field: &str) -> Vec<&'a str> {
    items.as_array().unwrap().iter().map(|item| item[field].as_str().unwrap()).collect()
}
