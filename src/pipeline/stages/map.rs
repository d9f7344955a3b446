//! Filters and maps, which are synchronous and infallible.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use pin_project_lite::pin_project;

use crate::contain::contain;
use crate::pipeline::error::Fault;
use crate::pipeline::flow::context::{Place, RunContext, Tracked};
use crate::pipeline::flow::counts::End;
use crate::pipeline::flow::dispose::dispose;
use crate::pipeline::flow::link::{Link, Named, Outline};
use crate::pipeline::flow::stream::{ItemStream, Items};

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

/// The stage added by [`Builder::filter`](crate::pipeline::Builder::filter).
#[derive(Clone, Copy, Debug)]
pub struct Filter<F>(pub(crate) F);

/// The stage added by [`Builder::map`](crate::pipeline::Builder::map).
#[derive(Clone, Copy, Debug)]
pub struct Map<F>(pub(crate) F);

/// The stage added by [`Builder::filter_map`](crate::pipeline::Builder::filter_map).
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct FilterMap<F>(pub(crate) F);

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
#[doc(hidden)]
pub struct Immediate<T> {
    pub(crate) each: T,
    /// The stage's position in the report.
    pub(crate) index: usize,
    pub(crate) name: Option<String>,
}

impl<T> Named for Immediate<T> {
    fn set_name(&mut self, name: String) {
        self.name = Some(name);
    }
}

impl<In: Send, E: Send, T: Each<In>> Link<In, E> for Immediate<T> {
    type Out = T::Out;

    fn connect<'a>(&'a self, context: &'a RunContext<E>, source: Items<'a, In>) -> Items<'a, T::Out>
    where
        In: 'a,
    {
        Box::pin(Applied {
            stage: self,
            context,
            source: Some(source),
            is_waiting: false,
            ahead: None,
        })
    }

    fn outline(&self, outline: &mut Outline) {
        outline.add_untimed(self.name.as_deref().unwrap_or(T::NAME));
    }
}

pin_project! {
    /// The stream of a filter or map. It is written by hand, because a future for each item would
    /// cost more than most functions do.
    struct Applied<'a, In, Out, E, T> {
        stage: &'a Immediate<T>,
        context: &'a RunContext<E>,
        // `None` once the source has ended.
        source: Option<Items<'a, In>>,
        // Whether an output was requested and hasn't been produced yet.
        is_waiting: bool,
        // That output, if it arrived while the next stage was busy.
        ahead: Option<Tracked<'a, Out>>,
    }
}

impl<'a, In, E, T: Each<In>> Stream for Applied<'a, In, T::Out, E, T> {
    type Item = Tracked<'a, T::Out>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.project();
        if this.ahead.is_some() {
            return Poll::Ready(this.ahead.take());
        }
        let Some(source) = this.source else { return Poll::Ready(None) };
        let Immediate { each, index, name } = *this.stage;
        let counts = &this.context.stages[*index];

        *this.is_waiting = true;
        while let Some(Tracked { value, ticket }) = ready!(source.as_mut().poll_next(cx)) {
            if counts.cutoff.is_set() {
                dispose(value);
                continue;
            }

            counts.taken.add(1);
            match contain(|| each.apply(value)) {
                Ok(Some(value)) => {
                    counts.given.add(1);
                    *this.is_waiting = false;
                    return Poll::Ready(Some(Tracked { value, ticket }));
                }
                Ok(None) => ticket.end(End::Filtered),
                Err(panic) => {
                    counts.errors.add(1);
                    let at = Place { stage: *index, position: counts.taken.get() - 1 };
                    let name = name.as_deref().unwrap_or(T::NAME);
                    this.context.fail_item(ticket, at, Fault::<E>::Panic(panic).of(name));
                }
            }
        }
        *this.source = None;
        Poll::Ready(None)
    }
}

impl<In, E, T: Each<In>> ItemStream for Applied<'_, In, T::Out, E, T> {
    fn poll_progress(mut self: Pin<&mut Self>, cx: &mut Context<'_>) {
        if self.is_waiting {
            let Poll::Ready(Some(output)) = self.as_mut().poll_next(cx) else { return };
            self.ahead = Some(output);
        }
        if let Some(source) = &mut self.source {
            source.as_mut().poll_progress(cx);
        }
    }
}
