//! What handlers and hooks may return.

use std::error::Error;

/// The return type of a [handler](crate::JobsBuilder::register) or a hook: `Result<(), E>`, where `E`
/// converts into `Box<dyn Error + Send + Sync>`, as in `anyhow::Result<()>`. The trait is sealed.
///
/// A value inside `Ok` doesn't compile, because nothing would look at it, and it could be an error.
/// A timeout, a limiter or `unblock` around fallible work returns such a nested `Result`. End that
/// handler with `.await??; Ok(())`. **With only one `?`, failed work counts as a success.**
#[diagnostic::on_unimplemented(
    message = "a job handler can't return `{Self}`",
    label = "expected `Result<(), E>` with an error type",
    note = "return `anyhow::Result<()>`, or `Result<(), E>` where `E` is `std::error::Error + Send + Sync`",
    note = "for a `Result` inside a `Result`, as from a timeout, end with `.await??; Ok(())`: with only one `?`, failed work counts as a success"
)]
pub trait HandlerResult: Sized {
    #[doc(hidden)]
    fn into_boxed(self, _: Token) -> Result<(), Box<dyn Error + Send + Sync>>;
}

// Without the attribute, a wrong error type is reported as a missing `From` impl for a box.
#[diagnostic::do_not_recommend]
impl<E: Into<Box<dyn Error + Send + Sync>>> HandlerResult for Result<(), E> {
    fn into_boxed(self, _: Token) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.map_err(Into::into)
    }
}

#[derive(Debug)]
#[expect(unnameable_types, reason = "it seals `HandlerResult`")]
pub struct Token;
