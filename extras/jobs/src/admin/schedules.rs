//! The routes for schedules. Without the `schedule` feature, a queue has none.

#[cfg(not(feature = "schedule"))]
pub(super) use self::disabled::{list, trigger};
#[cfg(feature = "schedule")]
pub(super) use self::enabled::{list, trigger};

#[cfg(feature = "schedule")]
mod enabled {
    use std::time::UNIX_EPOCH;

    use futures_util::future::try_join_all;
    use http::StatusCode;
    use mtaio_runtime::Runtime;
    use serde_json::{Value, json};

    use crate::admin::json::{job_summary, seconds_between};
    use crate::admin::reply::{Failure, quote};
    use crate::queue::Shared;
    use crate::schedule::Control;

    pub(in crate::admin) async fn list(queue: &Shared) -> Result<Vec<Value>, Failure> {
        let schedules = Control::all(queue);
        try_join_all(schedules.iter().map(|schedule| describe(queue, schedule))).await
    }

    async fn describe(queue: &Shared, schedule: &Control) -> Result<Value, Failure> {
        let last_run = schedule.last_run(queue).await?;
        let now = queue.info.rt.wall_clock();
        let next_run = schedule.next_run(now);
        let (expression, time_zone) = schedule.expression();
        Ok(json!({
            "name": schedule.name(),
            "expression": expression,
            "time_zone": time_zone,
            "next_run_in": next_run.map(|time| seconds_between(now, time)),
            "next_run_at": next_run.map(|time| seconds_between(UNIX_EPOCH, time)),
            "last_run_ago": last_run.as_ref().map(|(time, _)| seconds_between(*time, now)),
            "last_run_at": last_run.as_ref().map(|(time, _)| seconds_between(UNIX_EPOCH, *time)),
            "last_run": last_run.as_ref().map(|(_, job)| job_summary(job)),
        }))
    }

    /// Returns the id of the run, unless it was skipped.
    pub(in crate::admin) async fn trigger(
        queue: &Shared,
        name: &str,
    ) -> Result<Option<String>, Failure> {
        let schedule = Control::all(queue).into_iter().find(|schedule| schedule.name() == name);
        let schedule = schedule.ok_or_else(|| Failure::not_found("schedule", name))?;
        schedule.trigger(queue.info.rt.wall_clock()).await.map_err(|error| {
            let message = format!("can't trigger the schedule {}: {error}", quote(name));
            Failure::new(StatusCode::SERVICE_UNAVAILABLE, message)
        })
    }
}

#[cfg(not(feature = "schedule"))]
mod disabled {
    use serde_json::Value;

    use crate::admin::reply::Failure;
    use crate::queue::Shared;

    pub(in crate::admin) async fn list(_: &Shared) -> Result<Vec<Value>, Failure> {
        Ok(Vec::new())
    }

    pub(in crate::admin) async fn trigger(
        _: &Shared,
        name: &str,
    ) -> Result<Option<String>, Failure> {
        Err(Failure::not_found("schedule", name))
    }
}
