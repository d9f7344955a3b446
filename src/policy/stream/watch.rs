//! How a stream's later error reaches the stages that act on a requested delay.

use std::time::Duration;

use crate::macros::debug_shows;
use crate::policy::retry::{Classify, Verdict};

/// Stands in for the stages of a policy once it has returned a stream, which doesn't borrow it.
///
/// A stage's classifier may be a closure that is neither `Clone` nor `'static`. A stream can keep such a stage only as
/// part of a boxed policy.
#[allow(unnameable_types, reason = "internal: only hidden methods use it")]
pub struct ErrorWatch<E>(Vec<Entry<E>>);

enum Entry<E> {
    Retry(fn(&E) -> Verdict),
    Pause(fn(&E) -> Verdict, Box<dyn Fn(Duration) + Send>),
    Classifier(Box<dyn Classify<E> + Send>),
    Stages(Box<dyn OwnedStages<E>>),
}

/// Stages that a stream can own.
pub(in crate::policy) trait OwnedStages<E>: Send {
    /// Reports the stream's error to the stages, and returns the retry's verdict, if there is a retry.
    fn report(&self, error: &E) -> Option<Verdict>;
}

impl<E> ErrorWatch<E> {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    /// Adds a retry's classifier, if it is a plain function.
    pub(in crate::policy) fn add_retry(&mut self, classify: &impl Classify<E>) {
        self.0.extend(classify.as_fn().map(Entry::Retry));
    }

    /// Adds a retry's classifier of any kind.
    pub(in crate::policy) fn add_owned_retry(
        &mut self,
        classify: impl Classify<E> + Send + 'static,
    ) {
        self.0.push(Entry::Classifier(Box::new(classify)));
    }

    /// Calls `pause` with the delay that `classify` finds in the error, if it is a plain function.
    pub(in crate::policy) fn add_pause(
        &mut self,
        classify: &impl Classify<E>,
        pause: impl Fn(Duration) + Send + 'static,
    ) {
        self.0.extend(classify.as_fn().map(|classify| Entry::Pause(classify, Box::new(pause))));
    }

    pub(in crate::policy) fn add_stages(&mut self, stages: impl OwnedStages<E> + 'static) {
        self.0.push(Entry::Stages(Box::new(stages)));
    }

    /// Pauses the policy's limiters if `error` asks for that. Returns the delay that the outermost retry finds in it.
    pub(super) fn report(&self, error: &E) -> Option<Duration> {
        let mut outermost = None;
        for entry in &self.0 {
            let verdict = entry.report(error);
            outermost = outermost.or(verdict);
        }
        match outermost? {
            Verdict::After(delay) => Some(delay),
            Verdict::Again | Verdict::Stop => None,
        }
    }
}

impl<E> Entry<E> {
    fn report(&self, error: &E) -> Option<Verdict> {
        match self {
            Self::Retry(classify) => Some(classify(error)),
            Self::Classifier(classifier) => Some(classifier.classify(error)),
            Self::Stages(stages) => stages.report(error),
            Self::Pause(classify, pause) => {
                if let Verdict::After(delay) = classify(error) {
                    pause(delay);
                }
                None
            }
        }
    }
}

debug_shows! { [E] ErrorWatch[E] {} }
