//! The number of outputs per item, encoded as a type. It determines what `process` returns.

/// The number of outputs of a pipeline for each item: [`One`], [`Maybe`] or [`Many`].
pub trait Arity: sealed::Sealed + Send + Sync + 'static {
    /// The arity after appending another stage.
    type Then<Next: Arity>: Arity;
    /// The arity when this stage follows a [`Maybe`].
    type AfterMaybe: Arity;
}

/// The number of outputs of a pipeline that can [process](super::Opened::process) single items: [`One`] or
/// [`Maybe`].
#[diagnostic::on_unimplemented(
    message = "this pipeline has a batch or a transform, so its outputs don't belong to single items",
    label = "`process` returns the output of one item",
    note = "run it over a queue: `pipeline.run(&rt, queue.stream()).for_each(..)`, and `put` the items there",
    note = "closing the queue completes the last batch"
)]
pub trait AtMostOne: Arity {
    /// The result for an item: `T` for [`One`], `Option<T>` for [`Maybe`].
    type Output<T>;

    #[doc(hidden)]
    fn output<T>(output: Option<T>) -> Self::Output<T>;
}

/// Exactly one output, which `process` returns.
#[derive(Clone, Copy, Debug)]
pub struct One;

/// At most one output, after a filter or with skipped errors. `process` returns an `Option`.
#[derive(Clone, Copy, Debug)]
pub struct Maybe;

/// Any number of outputs, after a transform or a batch. Use a run to get them; calling `process` doesn't compile.
#[derive(Clone, Copy, Debug)]
pub struct Many;

impl Arity for One {
    type Then<Next: Arity> = Next;
    type AfterMaybe = Maybe;
}

impl Arity for Maybe {
    type Then<Next: Arity> = Next::AfterMaybe;
    type AfterMaybe = Self;
}

impl Arity for Many {
    type Then<Next: Arity> = Self;
    type AfterMaybe = Self;
}

impl AtMostOne for One {
    type Output<T> = T;

    #[expect(clippy::expect_used, reason = "stages that may return none make it a `Maybe`")]
    fn output<T>(output: Option<T>) -> T {
        output.expect("the pipeline returns one item for each")
    }
}

impl AtMostOne for Maybe {
    type Output<T> = Option<T>;

    fn output<T>(output: Option<T>) -> Option<T> {
        output
    }
}

mod sealed {
    #[allow(unnameable_types, reason = "it seals a public trait")]
    pub trait Sealed {}
    impl Sealed for super::One {}
    impl Sealed for super::Maybe {}
    impl Sealed for super::Many {}
}
