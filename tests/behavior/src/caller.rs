//! Callers that arrive one after another, and differ in how long they wait.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join_all};
use mtaio::time::Deadline;
use mtaio::{RuntimeExt, with_causes};

use crate::world::{Error, World, ms};

const MAX_PATIENCE: Duration = ms(45_000);

/// A call that describes its result. It is boxed so that this module is compiled only once.
pub(crate) type Call<'a> = LocalBoxFuture<'a, Result<String, Error>>;

/// Starts a call about every `gap`, even if earlier ones still run, and logs each result.
pub(crate) async fn send<'a>(w: &World, calls: u32, gap: Duration, call: &dyn Fn(u64) -> Call<'a>) {
    let callers = (0..calls).map(async |position| {
        let id = u64::from(position);
        w.sleep(gap * position + w.about(gap, ("arrive", id))).await;

        let result = wait(w, call(id)).await;
        w.outcome("result", id, &result.map_err(|error| with_causes(&*error)));
    });
    join_all(callers).await;
}

/// Awaits a call for as long as the program's callers do, and turns its panic into an error.
pub(crate) async fn wait(w: &World, call: Call<'_>) -> Result<String, Error> {
    let call = async { AssertUnwindSafe(call).catch_unwind().await.map_err(|_| "panicked")? };
    let patience = || ms(w.number("patience", "900 170 7000"));

    match w.choose("caller", "waits waits waits deadline leaves") {
        "deadline" if w.flag("attach") => {
            let call = Deadline::after(w, patience()).attach(call);
            w.give_up_after(MAX_PATIENCE, call).await.ok_or("left")?
        }
        "deadline" => Deadline::after(w, patience()).run(w, call).await?,
        "leaves" => w.give_up_after(patience(), call).await.ok_or("left")?,
        _ => w.give_up_after(MAX_PATIENCE, call).await.ok_or("left")?,
    }
}
