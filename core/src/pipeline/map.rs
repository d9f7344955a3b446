//! Filters and maps, which are synchronous and infallible.

use futures_util::StreamExt;

use super::context::{End, Place, RunContext, Tracked};
use super::dispose::dispose;
use super::error::Fault;
use super::link::{Link, Outline};
use super::stream::{Items, progress, steps};
use crate::contain::contain;

/// A synchronous function applied to each item.
#[allow(unnameable_types, reason = "internal: users only rely on its implementations")]
pub trait Each<In>: Send + Sync {
    /// The type of the output items.
    type Out: Send;

    /// Maps an item, or filters it out.
    fn apply(&self, item: In) -> Option<Self::Out>;

    /// The stage's name in errors and reports.
    const NAME: &'static str;
}

/// The stage added by [`Builder::filter`](super::Builder::filter).
#[derive(Clone, Copy, Debug)]
pub struct Filter<F>(pub(super) F);

/// The stage added by [`Builder::map`](super::Builder::map).
#[derive(Clone, Copy, Debug)]
pub struct Map<F>(pub(super) F);

/// The stage added by [`Builder::filter_map`](super::Builder::filter_map).
#[derive(Clone, Copy, Debug)]
pub struct FilterMap<F>(pub(super) F);

impl<In: Send, F: Fn(&In) -> bool + Send + Sync> Each<In> for Filter<F> {
    type Out = In;

    fn apply(&self, item: In) -> Option<In> {
        (self.0)(&item).then_some(item)
    }

    const NAME: &'static str = "filter";
}

impl<In: Send, Out: Send, F: Fn(In) -> Out + Send + Sync> Each<In> for Map<F> {
    type Out = Out;

    fn apply(&self, item: In) -> Option<Out> {
        Some((self.0)(item))
    }

    const NAME: &'static str = "map";
}

impl<In: Send, Out: Send, F: Fn(In) -> Option<Out> + Send + Sync> Each<In> for FilterMap<F> {
    type Out = Out;

    fn apply(&self, item: In) -> Option<Out> {
        (self.0)(item)
    }

    const NAME: &'static str = "filter_map";
}

/// A filter or a map as a link in a pipeline.
#[derive(Clone, Debug)]
pub struct Immediate<T> {
    pub(super) each: T,
    /// The stage's position in the report.
    pub(super) index: usize,
}

impl<In: Send, E: Send, T: Each<In>> Link<In, E> for Immediate<T> {
    type Out = T::Out;

    fn connect<'a>(&'a self, context: &'a RunContext<E>, source: Items<'a, In>) -> Items<'a, T::Out>
    where
        In: 'a,
    {
        let counts = &context.stages[self.index];
        steps(source, 0, progress, move |mut source| async move {
            while let Some(Tracked { value, ticket }) = source.next().await {
                if counts.cutoff.is_set() {
                    dispose(value);
                    continue;
                }

                counts.taken.add(1);
                match contain(|| self.each.apply(value)) {
                    Ok(Some(value)) => {
                        counts.given.add(1);
                        return (source, Some(Tracked { value, ticket }));
                    }
                    Ok(None) => ticket.end(End::Filtered),
                    Err(panic) => {
                        counts.errors.add(1);
                        let fault = Fault::<E>::Panic(panic);
                        let at = Place { stage: self.index, position: counts.taken.get() - 1 };
                        context.end_item(ticket, at, End::Failed, T::NAME, Some(fault));
                    }
                }
            }
            (source, None)
        })
    }

    fn outline(&self, outline: &mut Outline) {
        outline.names.push(T::NAME.to_owned());
    }
}
