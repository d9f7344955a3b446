//! An event handler that processes each event in a pipeline and emits the result as another event. An
//! invalid event causes a handler error without affecting other events.
//!
//! ```text
//! cargo run --example event_pipeline -- --runtime smol
//! ```
//!
//! It prints the results, and exits with an error if they are wrong.

use std::error::Error;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};

use mtaio::pipeline::pipeline;
use mtaio::{DynRuntime, EventEmitter, Instant, Runtime};

#[path = "common/checked.rs"]
mod common;

/// A user action, as received.
#[derive(Clone)]
struct Action {
    user_id: Option<u32>,
    what: &'static str,
}

/// A valid action, with its arrival time.
struct Processed {
    action: Action,
    at: Instant,
}

async fn validate(action: Action) -> Result<Action, &'static str> {
    if action.user_id.is_some() { Ok(action) } else { Err("there is no user_id") }
}

/// An emitter that responds to each `user_action` with a `processed_action`.
async fn set_up<R: Runtime>(rt: &R) -> Result<EventEmitter, Box<dyn Error>> {
    let clock = DynRuntime::new(rt);
    let actions = pipeline::<String>()
        .then(validate)
        .map(move |action| Processed { action, at: clock.now() })
        .build()?;
    let actions = Arc::new(actions.open(rt).await.map_err(String::from)?);

    let emitter = EventEmitter::new();
    // An `EventEmitter` in its own handler would keep itself alive.
    let answers = emitter.downgrade();
    emitter.named::<Action>("user_action").on(async move |action: &Action| {
        let processed = actions.process(action.clone()).await?;
        answers.emit_named("processed_action", processed).await;
        Ok::<_, String>(())
    });
    Ok(emitter)
}

fn main() -> ExitCode {
    common::run(wired)
}

async fn wired<R: Runtime>(rt: R, sabotage: bool) -> Result<(), String> {
    let began = rt.now();
    let emitter = set_up(&rt).await.map_err(|error| error.to_string())?;

    let seen = Arc::new(Mutex::new(Vec::new()));
    let notes = Arc::clone(&seen);
    emitter.named::<Processed>("processed_action").on(async move |processed: &Processed| {
        let Action { user_id, what } = processed.action;
        println!("processed_action: user {user_id:?}, {what}");
        notes.lock().unwrap_or_else(PoisonError::into_inner).push((user_id, what, processed.at));
    });

    let mut failures = Vec::new();
    let nobody = sabotage.then_some(3);
    for (user_id, what) in [(Some(1), "logs in"), (nobody, "knocks"), (Some(2), "logs out")] {
        let report = emitter.emit_named("user_action", Action { user_id, what }).await;
        for failure in &report.failures {
            println!("user_action: {failure}");
            failures.push(failure.to_string());
        }
    }

    let seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
    let told: Vec<_> = seen.iter().map(|(user_id, what, _)| (*user_id, *what)).collect();
    if told != [(Some(1), "logs in"), (Some(2), "logs out")] {
        return Err(format!("wrong actions: {told:?}, expected a login and a logout"));
    }
    if seen.iter().any(|(_, _, at)| *at < began) {
        return Err("an action was processed before it came".to_owned());
    }
    match failures.as_slice() {
        [one] if one.contains("`validate`: there is no user_id") => Ok(()),
        other => Err(format!("wrong failures: {other:?}, expected one without a user_id")),
    }
}
