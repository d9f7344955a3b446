//! The function that a run calls with each result.

/// The body of a run.
///
/// This replaces `AsyncFnMut`, because the compiler can't prove that the future of that trait is
/// `Send` if the closure borrows (rust-lang/rust#139475). Only a [`Lending`] body has that limit.
pub(crate) trait Body<T> {
    fn call(&mut self, out: T) -> impl Future<Output = ()>;
}

impl<T, B: FnMut(T) -> Fut, Fut: Future<Output = ()>> Body<T> for B {
    fn call(&mut self, out: T) -> impl Future<Output = ()> {
        self(out)
    }
}

/// A body whose future may borrow from the closure itself.
pub(super) struct Lending<B>(pub(super) B);

impl<T, B: AsyncFnMut(T)> Body<T> for Lending<B> {
    fn call(&mut self, out: T) -> impl Future<Output = ()> {
        (self.0)(out)
    }
}
