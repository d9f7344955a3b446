//! `before_push` and `around_attempt`.

use super::Verdict;
use crate::promises::generator::{Mode, Token};
use crate::promises::history::{End, History};
use crate::promises::hooks::trace;

pub(super) fn wrap_each_attempt(history: &History, cases: &mut u64) -> Verdict {
    if history.settings.mode != Mode::Jobs {
        return Ok(());
    }
    let mut attempts: Vec<_> = history.attempts().collect();
    attempts.sort_by_key(|(_, attempt)| attempt.span.began);
    let (found, expected) = (history.wrappers.len(), attempts.len());
    require!(cases, found == expected, [], "it is called {found} times for {expected} attempts");

    for ((job, attempt), wrapper) in attempts.into_iter().zip(&history.wrappers) {
        let token = job.task.token;
        let header = matches!(token, Token::Push(_)).then(|| format!("{token:?}"));
        let has_job = wrapper.id == job.id
            && wrapper.at < attempt.span.began
            && wrapper.group.as_deref() == job.options.group
            && wrapper.trace == Some(trace(job.options.kind, header.as_deref()));
        require!(cases, has_job, [job.id], "{token:?} is wrapped by {wrapper:?}");

        let has_result = match attempt.end {
            End::Ok => wrapper.is_ok == Some(true),
            End::Dropped => wrapper.is_ok.is_none(),
            // A panic skips the rest of the hook.
            End::Failed(_) => wrapper.is_ok != Some(true),
            End::GaveUp | End::Snoozed(_) | End::Cancelled => wrapper.is_ok == Some(false),
        };
        require!(cases, has_result, [job.id], "{wrapper:?} doesn't match {:?}", attempt.end);
    }
    Ok(())
}
