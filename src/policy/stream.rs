//! Calls that return a stream.
//!
//! An attempt runs until its first item, so the stages retry, hedge and time out as for any call. When it succeeds,
//! they pass what must outlast it to the stream, which releases that at its end.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::stream::{FusedStream, Stream};

use super::attempt::Attempt;
use super::context::CallContext;
use super::error::PolicyError;
use super::holds::{Handover, Holds};
use super::policy::Policy;
use super::retry::Verdict;
use crate::callback::{ByValue, Callback};
use crate::large::in_place;
use crate::macros::debug_shows;

impl<E> Policy<E> {
    /// Calls `f`, which returns a stream, and keeps the policy in force until that stream ends.
    ///
    /// **An attempt lasts until its first item.** Until then, it is retried, hedged and timed out like any call, and an
    /// error in place of the first item is the attempt's error. After that, nothing is retried, so no item is delivered
    /// twice. Timeouts and deadlines no longer apply; [`idle_timeout`](super::Builder::idle_timeout) limits the wait
    /// for each further item.
    ///
    /// The stream holds the call's concurrency permits. The circuit breaker counts a success at the first item, and
    /// corrects that if the stream fails:
    ///
    /// | the stream | counts as |
    /// | --- | --- |
    /// | ends, even without an item | a success |
    /// | is dropped | a success, since clients often stop at an end marker |
    /// | yields an error, however the policy would classify it | a failure |
    /// | exceeds the idle timeout, or panics | a failure |
    ///
    /// Adaptive limiters and [`slow_calls`](super::BreakerBuilder::slow_calls) measure the time to the first item.
    ///
    /// If a later error requests a delay, it pauses the call's [endpoint](super::Endpoints::run_stream) and the
    /// limiters of [`pause_on_retry_after`](super::Builder::pause_on_retry_after).
    ///
    /// A probe closes the breaker at its first item. If its stream breaks before the window has
    /// `min_calls` calls, it counts as a failed probe. A stream that was slow to start counts as a
    /// slow call only when it ends, unless it is a probe.
    ///
    /// # Errors
    ///
    /// The same as [`run`](Self::run), if no attempt reaches its first item or its end.
    ///
    /// # Cancel safety
    ///
    /// The same as [`run`](Self::run).
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use futures::{TryStreamExt, stream};
    /// use mtaio::limit::ConcurrencyLimiter;
    /// use mtaio::policy::Policy;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let streams = ConcurrencyLimiter::new(&rt, 8)?;
    /// let policy = Policy::builder(&rt).concurrency_limit(&streams).idle_timeout(Duration::from_secs(30)).build()?;
    ///
    /// let chat = async || Ok::<_, std::io::Error>(stream::iter([Ok("hello, "), Ok("world")]));
    /// let reply = policy.run_stream(async |_| chat().await).await?;
    /// assert_eq!(streams.stats().in_use, 1);
    /// assert_eq!(reply.try_collect::<String>().await?, "hello, world");
    /// assert_eq!(streams.stats().in_use, 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "server-sent events")]
    #[doc(alias = "SSE")]
    #[expect(clippy::manual_async_fn, reason = "callers can't prove `Send` for an async function")]
    pub fn run_stream<'s, T, St, F>(
        &self,
        f: F,
    ) -> impl Future<Output = Result<PolicyStream<'s, T, E>, PolicyError<E>>> + Send
    where
        F: Callback<Attempt, Output = Result<St, E>, Future: Send> + Send,
        St: Stream<Item = Result<T, E>> + Send + 's,
        T: Send,
        E: Send,
    {
        async move {
            let handover = Handover::default();
            let context = CallContext::new(Some(&handover), None);
            let open =
                ByValue::new(move |attempt: Attempt| PolicyStream::open(move || f.call(attempt)));
            let stream = in_place!(self.run_in(&context, Attempt::FIRST, open)).await?;
            Ok(stream.take_over(&handover, self))
        }
    }
}

/// The stream returned by [`Policy::run_stream`] and [`Endpoints::run_stream`](super::Endpoints::run_stream).
///
/// It yields the source's items, and ends after the first error: [`PolicyError::Failed`] from the source, or
/// [`PolicyError::Elapsed`] after an [idle timeout](super::Builder::idle_timeout). At its end or its error, it drops
/// the source and releases the call's permits. So does dropping it, but a stream that is kept and never polled holds
/// them indefinitely.
///
/// It is `Send` and `Unpin`, and borrows only what its source does.
///
/// # Examples
///
/// A fallback that replaces a stream that couldn't be opened:
///
/// ```
/// use std::io;
/// use std::time::Duration;
/// use futures::{TryStreamExt, stream};
/// use mtaio::policy::{Fallback, Policy, PolicyError, PolicyStream};
///
/// # async fn chat() -> io::Result<stream::Empty<io::Result<String>>> {
/// #     Err(io::Error::other("down"))
/// # }
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let apology = Fallback::with(async |error: PolicyError<io::Error>| {
///     eprintln!("the chat failed: {error:?}");
///     Ok(PolicyStream::new(stream::iter([Ok("Try again later.".to_owned())])))
/// });
/// let policy = Policy::builder(&rt).timeout(Duration::from_secs(5)).build()?;
///
/// let reply = apology.run(policy.run_stream(|_attempt| chat())).await?;
/// assert_eq!(reply.try_collect::<String>().await?, "Try again later.");
/// # anyhow::Ok(())
/// # }).unwrap();
/// ```
///
/// # Cancel safety
///
/// Dropping the future of `next` loses no item, and doesn't restart the idle timeout.
#[must_use = "streams do nothing unless polled"]
pub struct PolicyStream<'a, T, E> {
    first: Option<T>,
    /// `None` once it has ended. It is declared before the fields that release permits, so that it is dropped first.
    source: Option<Source<'a, T, E>>,
    holds: Holds,
    /// The policy that acts on an error of the source.
    policy: Option<Policy<E>>,
}

type Source<'a, T, E> = Pin<Box<dyn Stream<Item = Result<T, E>> + Send + 'a>>;

impl<'a, T, E> PolicyStream<'a, T, E> {
    /// Wraps `source`, so that a [`Fallback`](super::Fallback) can return it in place of the call's stream.
    pub fn new(source: impl Stream<Item = Result<T, E>> + Send + 'a) -> Self {
        Self { first: None, source: Some(Box::pin(source)), holds: Holds::default(), policy: None }
    }

    /// Makes one attempt: opens the source, and waits for its first item.
    pub(super) async fn open<C, St>(call: impl FnOnce() -> C) -> Result<Self, E>
    where
        C: Future<Output = Result<St, E>>,
        St: Stream<Item = Result<T, E>> + Send + 'a,
    {
        let mut source = Box::pin(call().await?);
        let first = poll_fn(|cx| source.as_mut().poll_next(cx)).await.transpose()?;
        let source = first.is_some().then_some(source as Source<'a, T, E>);
        Ok(Self { first, source, holds: Holds::default(), policy: None })
    }

    /// Takes what the stages have handed over, now that `policy` has returned this stream.
    pub(super) fn take_over(mut self, handover: &Handover, policy: &Policy<E>) -> Self {
        self.holds = handover.take();
        match self.source {
            // Without the cost, whose estimate is charged when its last handle is dropped.
            Some(_) => {
                self.policy = Some(Policy { shared: Arc::clone(&policy.shared), cost: None });
            }
            None => self.holds.release(),
        }
        self
    }

    /// Pauses the policy's limiters and the call's endpoint, if `error` requests a delay.
    fn pause_if_requested(&self, policy: &Policy<E>, error: &E) {
        policy.shared.limits.pause_if_requested(error);
        let verdict = policy.shared.classify.as_ref().map(|classify| classify.classify(error));
        if let Some(Verdict::After(delay)) = verdict {
            self.holds.pause_for(delay);
        }
    }
}

// The first item is never pinned.
impl<T, E> Unpin for PolicyStream<'_, T, E> {}

impl<T, E> Stream for PolicyStream<'_, T, E> {
    type Item = Result<T, PolicyError<E>>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if let Some(first) = this.first.take() {
            return Poll::Ready(Some(Ok(first)));
        }
        let Some(source) = &mut this.source else { return Poll::Ready(None) };
        let item = ready!(this.holds.poll_next(cx, |cx| source.as_mut().poll_next(cx)));
        if !matches!(item, Some(Ok(_))) {
            this.source = None;
            // Pause before releasing the permits, which would admit the next waiter.
            if let (Some(policy), Some(Err(PolicyError::Failed(error)))) =
                (this.policy.take(), &item)
            {
                this.pause_if_requested(&policy, error);
            }
            this.holds.release();
        }
        Poll::Ready(item)
    }
}

impl<T, E> FusedStream for PolicyStream<'_, T, E> {
    fn is_terminated(&self) -> bool {
        self.source.is_none()
    }
}

debug_shows! { [T, E] PolicyStream['_, T, E] { is_terminated: is_terminated() } }
