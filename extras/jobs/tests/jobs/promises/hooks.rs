//! The hooks of `Jobs`, which pass a trace from each push to the attempts of its job.

use mtaio_jobs::{FinishedAttempt, PendingAttempt, PendingPush};

use super::app::App;
use super::history::Wrapper;

/// The caller sets this header, and the schedule doesn't.
pub(super) const TOKEN_HEADER: &str = "token";

const TRACE_HEADER: &str = "trace";

pub(super) fn trace(kind: &str, token: Option<&str>) -> String {
    format!("{kind} {}", token.unwrap_or("schedule"))
}

pub(super) fn before_push(push: &mut PendingPush<'_>) {
    let trace = trace(push.kind(), push.header(TOKEN_HEADER));
    push.set_header(TRACE_HEADER, trace);
}

pub(super) async fn around_attempt(app: App, attempt: PendingAttempt) -> FinishedAttempt {
    let wrapper = Wrapper {
        at: app.now(),
        id: attempt.id().to_owned(),
        group: attempt.group().map(str::to_owned),
        trace: attempt.header(TRACE_HEADER).map(str::to_owned),
        is_ok: None,
    };
    let index = app.history().wrappers.len();
    app.history().wrappers.push(wrapper);

    let finished = attempt.run().await;
    app.history().wrappers[index].is_ok = Some(finished.error().is_none());
    finished
}
