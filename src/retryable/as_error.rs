//! Views any common kind of error as a `dyn Error`, so that its verdict can be read.

#![allow(unnameable_types, reason = "the compiler infers them")]

use std::error::Error;
use std::fmt;
use std::ops::DerefMut;

/// An error whose sources can be inspected: a [`std::error::Error`], a string, or an error from
/// anyhow, eyre or a box.
///
/// Caches, breakers and endpoints use it to find a [`GiveUp`](crate::GiveUp). You need to name it
/// only in generic code. `Via` keeps the implementations from overlapping, and the compiler infers
/// it. For your own type, implement `Error` instead.
///
/// # Examples
///
/// ```
/// use mtaio::TtlCache;
/// use mtaio::cache::LoadError;
/// use mtaio::error::AsError;
///
/// async fn price<E: AsError<Via> + Send + Sync + 'static, Via>(
///     prices: &TtlCache<u32, u32>,
///     fetch: impl Future<Output = Result<u32, E>>,
/// ) -> Result<u32, LoadError<E>> {
///     prices.get_or_load(&7, || fetch).await
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "mtaio can't tell whether a `{Self}` is permanent",
    label = "expected a `std::error::Error`, a string, or an error from anyhow, eyre or a box",
    note = "for a retry, pass `|error: &{Self}| -> Verdict` to `settings` or `classify`",
    note = "for a circuit breaker, use `run_with` or `breaker_with`, and pass `|error: &{Self}| -> bool`",
    note = "for a cache's loader, `Endpoints` or `retry_stream`, implement `std::error::Error`, or convert the error with `map_err`"
)]
pub trait AsError<Via> {
    /// Returns the error, or a stand-in without sources if it is a string.
    fn as_error(&self) -> &(dyn Error + 'static);
}

/// An error that implements `Error`.
pub enum Plain {}
/// `anyhow::Error`, `eyre::Report` or `Box<dyn Error + Send + Sync>`, or a wrapper around one.
pub enum Boxed {}
/// `Box<dyn Error>`, or a wrapper around one.
pub enum Local {}
/// `String`, `&str` or `()`, or a wrapper around one.
pub enum Opaque {}

#[diagnostic::do_not_recommend]
impl<E: Error + 'static> AsError<Plain> for E {
    fn as_error(&self) -> &(dyn Error + 'static) {
        self
    }
}

// With `Deref`, an `Arc<dyn Error + Send + Sync>` would be both `Plain` and `Boxed`.
#[diagnostic::do_not_recommend]
impl<E: DerefMut<Target = dyn Error + Send + Sync>> AsError<Boxed> for E {
    fn as_error(&self) -> &(dyn Error + 'static) {
        &**self
    }
}

#[diagnostic::do_not_recommend]
impl AsError<Local> for Box<dyn Error> {
    fn as_error(&self) -> &(dyn Error + 'static) {
        &**self
    }
}

/// Such a value holds no other error, so any error without sources can stand in for it.
macro_rules! opaque {
    ($($error:ty),+) => {$(
        #[diagnostic::do_not_recommend]
        impl AsError<Opaque> for $error {
            fn as_error(&self) -> &(dyn Error + 'static) {
                &fmt::Error
            }
        }
    )+};
}

opaque!(String, &str, ());

/// Implements [`AsError`] for a wrapper that isn't an [`Error`] because the error inside it isn't.
///
/// One generic implementation would also cover the wrappers that are [`Plain`], and the compiler
/// could then no longer infer `Via`. A wrapper has the `Via` of its contents, so wrappers can nest.
#[cfg(any(feature = "cache", feature = "policy"))]
macro_rules! wrapper_as_error {
    ($($wrapper:ident: |$this:ident| $error:expr;)+) => {$(
        wrapper_as_error!(Boxed for $wrapper: |$this| $error);
        wrapper_as_error!(Local for $wrapper: |$this| $error);
        wrapper_as_error!(Opaque for $wrapper: |$this| $error);
    )+};
    ($via:ident for $wrapper:ident: |$this:ident| $error:expr) => {
        #[diagnostic::do_not_recommend]
        impl<E> AsError<$crate::retryable::as_error::$via> for $wrapper<E>
        where
            E: AsError<$crate::retryable::as_error::$via>,
        {
            fn as_error(&self) -> &(dyn Error + 'static) {
                let $this = self;
                $error
            }
        }
    };
}
#[cfg(any(feature = "cache", feature = "policy"))]
pub(crate) use wrapper_as_error;
