//! Cascading timeouts: each attempt gets more time than the previous one, a fallback follows the last
//! attempt, and one deadline covers everything.
//!
//! ```text
//! cargo run --example cascading_timeout -- --runtime smol
//! ```
//!
//! It prints the results, and exits with an error if they are wrong.

#[path = "common/checked.rs"]
mod common;

use std::process::ExitCode;
use std::time::Duration;

use mtaio::time::{CascadeError, Deadline, Elapsed, Step, cascade};
use mtaio::{ConfigError, Runtime, RuntimeExt};

use self::common::Journal;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A search that finds a word, does not find it, or takes too long.
async fn search<R: Runtime>(rt: &R, word: &str) -> Result<String, String> {
    match word {
        "rust" => {
            rt.sleep(ms(900)).await;
            Ok(String::from("a language"))
        }
        "?" => Err(String::from("that is no word")),
        _ => {
            rt.sleep(ms(60_000)).await;
            Ok(String::from("too late for anybody"))
        }
    }
}

/// Looks up `word` in three attempts with increasing timeouts, then falls back to a guess.
async fn look_up<R: Runtime>(
    rt: &R,
    journal: &Journal,
    word: &'static str,
) -> Result<Result<String, CascadeError<String>>, ConfigError> {
    let attempt = {
        let (rt, journal) = (rt.clone(), journal.clone());
        async move |step: Step| {
            journal.note(format_args!("{word}: attempt {} has {:?}", step.index + 1, step.limit));
            search(&rt, word).await
        }
    };
    let guess = {
        let journal = journal.clone();
        async move |last: Elapsed| {
            journal.note(format_args!("{word}: {last}, a guess must do"));
            Ok(String::from("a guess"))
        }
    };
    Ok(cascade(rt, [ms(50), ms(500), ms(1_500)], attempt)?.fallback(guess).await)
}

async fn look_all_up<R: Runtime>(
    rt: &R,
    journal: &Journal,
    sabotage: bool,
) -> Result<(), ConfigError> {
    for word in [if sabotage { "crust" } else { "rust" }, "?", "ferris"] {
        match look_up(rt, journal, word).await? {
            Ok(answer) => journal.note(format_args!("{word}: {answer}")),
            Err(error) => journal.note(format_args!("{word}: {error}")),
        }
    }

    // With a short deadline, the second attempt is cut short, and there is no third.
    let started = rt.now();
    let hurry = Deadline::after(rt, ms(400)).named("hurry");
    let late = hurry.run(rt, look_up(rt, journal, "crab")).await;
    let told = match late {
        Ok(Ok(Err(CascadeError::Elapsed(elapsed)))) => format!("{:?}", elapsed.by()),
        other => format!("{other:?}"),
    };
    journal.note(format_args!("crab: {told}"));
    if rt.now() - started > ms(1_500) {
        journal.note("crab: but it took too long");
    }
    Ok(())
}

/// The expected results, which are the same on each runtime.
const EXPECTED: [&str; 14] = [
    "rust: attempt 1 has 50ms",
    "rust: attempt 2 has 500ms",
    "rust: attempt 3 has 1.5s",
    "rust: a language",
    "?: attempt 1 has 50ms",
    "?: that is no word",
    "ferris: attempt 1 has 50ms",
    "ferris: attempt 2 has 500ms",
    "ferris: attempt 3 has 1.5s",
    "ferris: not done within 1.5s, a guess must do",
    "ferris: a guess",
    "crab: attempt 1 has 50ms",
    "crab: attempt 2 has 500ms",
    "crab: Inherited(Some(\"hurry\"))",
];

async fn day<R: Runtime>(rt: R, sabotage: bool) -> Result<(), String> {
    let journal = Journal::default();
    look_all_up(&rt, &journal, sabotage).await.map_err(|error| error.to_string())?;
    journal.is(&EXPECTED)
}

fn main() -> ExitCode {
    common::run(day)
}
