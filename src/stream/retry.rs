use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::{Stream, TryStream};
use mtaio_runtime::{Ambient, Instant, Runtime};
use pin_project_lite::pin_project;

use crate::config::{ConfigError, check, check_period};
use crate::liveness::has_ended;
use crate::macros::debug_shows;
use crate::retryable::GiveUp;
use crate::retryable::as_error::AsError;
use crate::time::{Backoff, Delays, Pause};

/// Creates a stream that reconnects after an error, waiting according to `backoff`. See [`RetryStream`].
///
/// The stream's error must be a `std::error::Error`, a string, or an error from anyhow, eyre or a
/// box, so that a [`GiveUp`] in it can be found.
///
/// # Errors
///
/// [`ConfigError`] if the backoff is [invalid](Backoff::validate).
#[expect(clippy::type_complexity, reason = "the parameters are those of the closures")]
pub fn retry_stream<R, M, S, Via>(
    rt: &R,
    backoff: Backoff,
    make: M,
) -> Result<RetryStream<R, M, S, fn(&S::Error) -> bool>, ConfigError>
where
    R: Runtime,
    M: FnMut(u64) -> S,
    S: TryStream<Error: AsError<Via>>,
{
    let first_delays = backoff.delays(rt)?;
    let attempts = Attempts {
        delays: first_delays.clone(),
        first_delays,
        yielded: 0,
        failures: 0,
        max: u32::MAX,
        healthy_after: None,
        healthy_at: None,
    };
    let rt = rt.clone();
    let retry_if: fn(&S::Error) -> bool = |_| true;
    let is_give_up: fn(&S::Error) -> bool = |error| GiveUp::is_in(error.as_error());
    Ok(RetryStream {
        make,
        source: None,
        pause: None,
        rt,
        is_over: false,
        attempts,
        retry_if,
        is_give_up,
    })
}

pin_project! {
    /// A stream that is recreated after an error, such as a feed that reconnects or a paginated listing that resumes at
    /// the same page. Returned by [`retry_stream`].
    ///
    /// The function that creates the stream receives the number of items yielded so far, so that it can resume from
    /// there. After an error, the broken stream is dropped, and the function is called again once
    /// the backoff has elapsed. Each item resets the backoff, unless you set
    /// [`healthy_after`](Self::healthy_after).
    ///
    /// The stream returns an error and ends if
    /// - the error is a [`GiveUp`], or has one among its sources,
    /// - [`retry_if`](Self::retry_if) rejects the error,
    /// - [`max_attempts`](Self::max_attempts) attempts in a row have failed,
    /// - the next attempt would come after the inherited deadline, or
    /// - the runtime has shut down, so the delay would never end.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use futures::{StreamExt as _, TryStreamExt, stream};
    /// use mtaio::stream::retry_stream;
    /// use mtaio::time::{Backoff, Jitter};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// // Fails after every second row.
    /// let rows_from = |start: u64| {
    ///     let rows = stream::iter((start + 1)..=5).map(Ok::<u64, String>);
    ///     rows.take(2).chain(stream::iter((start < 4).then(|| Err("broken pipe".into()))))
    /// };
    /// let backoff = Backoff::exponential(Duration::from_secs(1)).with_jitter(Jitter::Full);
    /// let rows = retry_stream(&rt, backoff, rows_from)?.max_attempts(3)?;
    /// assert_eq!(rows.try_collect::<Vec<u64>>().await.unwrap(), [1, 2, 3, 4, 5]);
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "reconnect")]
    #[must_use = "streams do nothing unless polled"]
    pub struct RetryStream<R: Runtime, M, S: TryStream, P> {
        make: M,
        #[pin]
        source: Option<S>,
        #[pin]
        pause: Option<Pause<R::Sleep>>,
        rt: R,
        is_over: bool,
        attempts: Attempts<R>,
        retry_if: P,
        is_give_up: fn(&S::Error) -> bool,
    }
}

struct Attempts<R: Runtime> {
    first_delays: Delays<R>,
    delays: Delays<R>,
    yielded: u64,
    /// Failures since the last recovery.
    failures: u32,
    max: u32,
    healthy_after: Option<Duration>,
    /// When the current stream counts as recovered. Set by its first item.
    healthy_at: Option<Instant>,
}

impl<R: Runtime, M, S: TryStream, P> RetryStream<R, M, S, P> {
    /// Sets how many attempts in a row may fail before the error is returned. A
    /// [recovery](Self::healthy_after) resets the count. Default: unlimited.
    ///
    /// The attempt that yielded the last item counts as the first failure. So `max_attempts(5)`
    /// reconnects four times after that attempt, and `max_attempts(1)` never reconnects.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `attempts` is 0.
    pub fn max_attempts(mut self, attempts: u32) -> Result<Self, ConfigError> {
        check(attempts > 0, "max_attempts", attempts, "1 or more")?;
        self.attempts.max = attempts;
        Ok(self)
    }

    /// Sets how long a stream must last after its first item to count as recovered, which resets
    /// the backoff and the count of attempts. Default: the first item is enough.
    ///
    /// Set it for a server that may send a greeting and then disconnect.
    ///
    /// A successful connection alone resets nothing. So if a feed can be quiet, start each
    /// connection with an item of your own, such as `Connected`, and set this time. The number that
    /// your function receives counts those items too, and would skip data, so track the position
    /// yourself.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `time` is zero or more than 100 years.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::io;
    /// use std::pin::pin;
    /// use std::time::Duration;
    /// use futures::{TryStreamExt, stream};
    /// use mtaio::Runtime;
    /// use mtaio::stream::retry_stream;
    /// use mtaio::time::{Backoff, Jitter};
    ///
    /// async fn follow(rt: &impl Runtime) -> Result<(), Box<dyn std::error::Error>> {
    ///     let connect = |_items_so_far| stream::iter([io::Result::Ok("hello")]); // Your feed.
    ///     let backoff = Backoff::exponential(Duration::from_secs(1)).with_jitter(Jitter::Full);
    ///     let feed = retry_stream(rt, backoff, connect)?.healthy_after(Duration::from_secs(30))?;
    ///     let mut feed = pin!(feed.max_attempts(10)?);
    ///     while let Some(message) = feed.try_next().await? {
    ///         println!("{message}");
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub fn healthy_after(mut self, time: Duration) -> Result<Self, ConfigError> {
        check_period("healthy_after", time)?;
        self.attempts.healthy_after = Some(time);
        Ok(self)
    }

    /// Sets which errors are worth another attempt. The closure sees every error, so it can also log
    /// them. A [`GiveUp`] ends the stream whatever the closure returns. Default: all other errors.
    pub fn retry_if<Q>(self, retry_if: Q) -> RetryStream<R, M, S, Q>
    where
        Q: FnMut(&S::Error) -> bool,
    {
        let Self { make, source, pause, rt, is_over, attempts, is_give_up, .. } = self;
        RetryStream { make, source, pause, rt, is_over, attempts, retry_if, is_give_up }
    }

    /// Returns the number of items so far.
    pub const fn yielded(&self) -> u64 {
        self.attempts.yielded
    }

    /// Returns the number of failed attempts since the stream last [recovered](Self::healthy_after).
    pub const fn failures(&self) -> u32 {
        self.attempts.failures
    }
}

impl<R, M, S, P> Stream for RetryStream<R, M, S, P>
where
    R: Runtime,
    M: FnMut(u64) -> S,
    S: TryStream,
    P: FnMut(&S::Error) -> bool,
{
    type Item = Result<S::Ok, S::Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut this = self.project();
        while !*this.is_over {
            if let Some(pause) = this.pause.as_mut().as_pin_mut() {
                ready!(pause.poll(cx));
                this.pause.set(None);
            }
            if this.source.is_none() {
                this.source.set(Some((this.make)(this.attempts.yielded)));
            }
            let Some(source) = this.source.as_mut().as_pin_mut() else { continue };
            let next = ready!(source.try_poll_next(cx));
            if let Some(Ok(item)) = next {
                this.attempts.succeeded(this.rt);
                return Poll::Ready(Some(Ok(item)));
            }
            this.source.set(None);
            let Some(Err(error)) = next else {
                *this.is_over = true;
                break;
            };
            let is_worth = (this.retry_if)(&error) && !(this.is_give_up)(&error);
            let pause = this.attempts.failed(this.rt).filter(|_| is_worth);
            *this.is_over = pause.is_none();
            this.pause.set(pause);
            if *this.is_over {
                return Poll::Ready(Some(Err(error)));
            }
        }
        Poll::Ready(None)
    }
}

impl<R: Runtime> Attempts<R> {
    fn succeeded(&mut self, rt: &R) {
        self.yielded += 1;
        if self.failures == 0 {
            return;
        }

        let is_healthy = self.healthy_after.is_none_or(|time| {
            let now = rt.now();
            now >= *self.healthy_at.get_or_insert(now + time)
        });
        if is_healthy {
            self.reset();
        }
    }

    fn reset(&mut self) {
        self.failures = 0;
        self.delays = self.first_delays.clone();
    }

    /// Counts a failure. Returns the backoff before the next attempt, or `None` to give up.
    fn failed(&mut self, rt: &R) -> Option<Pause<R::Sleep>> {
        // A quiet stream can recover without another item.
        if self.healthy_at.take().is_some_and(|at| rt.now() >= at) {
            self.reset();
        }

        self.failures = self.failures.saturating_add(1);
        if self.failures >= self.max {
            return None;
        }
        let now = rt.now();
        let delay = self.delays.next()?;
        let is_late = Ambient::current().deadline().is_some_and(|deadline| now + delay >= deadline);
        let never_ends = || !delay.is_zero() && has_ended(rt);
        (!is_late && !never_ends()).then(|| Pause::new(rt, now, delay))
    }
}

debug_shows! { [R: Runtime, M, S: TryStream, P] RetryStream[R, M, S, P] { yielded: attempts.yielded } }
