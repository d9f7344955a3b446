//! An event handler that validates and enriches each user action in a pipeline, and emits the
//! result as another event. An invalid action is reported, and doesn't affect the others.
//!
//! ```text
//! cargo run --example event_pipeline -- --runtime smol
//! ```

mod common;

use std::time::Duration;

use anyhow::Context;
use mtaio::error::FlattenErr;
use mtaio::pipeline::pipeline;
use mtaio::time::timeout;
use mtaio::{EventEmitter, Runtime, with_causes};

#[derive(Clone)]
struct UserAction {
    user_id: Option<u32>,
    kind: &'static str,
}

struct ProcessedAction {
    email: String,
    kind: &'static str,
}

/// Stands in for the requests of your users.
fn incoming_actions() -> Vec<UserAction> {
    let actions = [(Some(1), "login"), (None, "purchase"), (Some(2), "logout")];
    actions.map(|(user_id, kind)| UserAction { user_id, kind }).into()
}

async fn validate(action: UserAction) -> anyhow::Result<(u32, &'static str)> {
    Ok((action.user_id.context("user_id is missing")?, action.kind))
}

/// Stands in for a lookup in the user database.
async fn enrich((user_id, kind): (u32, &'static str)) -> anyhow::Result<ProcessedAction> {
    Ok(ProcessedAction { email: format!("user{user_id}@example.com"), kind })
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    let actions = pipeline::<anyhow::Error>().then(validate).then(enrich);
    let actions = actions.open(&rt).await?;

    let emitter = EventEmitter::builder()
        .on_error(|event, failure| println!("  {} {}", event.name(), with_causes(&failure.error)))
        .build();

    // A handler that captured the emitter itself would create a reference cycle.
    let results = emitter.downgrade();
    let handler = actions.clone();
    emitter.named::<UserAction>("user_action").on(async move |action: &UserAction| {
        // `emit` waits for its handlers, so a stage that hangs would hold up all later actions.
        let processing = timeout(&rt, Duration::from_secs(5), handler.process(action.clone()));
        let processed = processing.await?.flatten_err()?;
        results.emit_named("processed_action", processed).await;
        anyhow::Ok(())
    });
    emitter.named::<ProcessedAction>("processed_action").on(async |action: &ProcessedAction| {
        println!("  audit log: {} by {}", action.kind, action.email);
    });

    for action in incoming_actions() {
        println!("received a {}", action.kind);
        emitter.emit_named("user_action", action).await;
    }
    actions.shutdown().await.flatten_err()
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
