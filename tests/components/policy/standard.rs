//! `Policy::standard` behaves like a policy built from the default settings.

use std::assert_matches;
use std::future::pending;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use futures::future::{BoxFuture, Either, join_all, select};
use futures::{FutureExt, StreamExt, stream};
use mtaio::policy::{
    Attempt, Endpoints, HedgeSettings, OnlyRetryable, Policy, PolicyError, PolicySettings,
    RetrySettings,
};
use mtaio::time::Deadline;
use mtaio::{DynRuntime, Instant, Retryable, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Repeatable, Rng, TimerCounter, in_virtual_time, ms, on_every_runtime, poll_once};

const YEAR: Duration = Duration::from_hours(365 * 24);

fn standard(rt: &DynRuntime) -> Policy<Error> {
    Policy::standard(rt, OnlyRetryable)
}

fn long_form(rt: &DynRuntime) -> Policy<Error> {
    let builder = Policy::builder(rt).settings(&PolicySettings::default(), OnlyRetryable);
    builder.unwrap().build().unwrap()
}

async fn a_call_that_waits_has_one_timer<R: Runtime>(rt: R) {
    for form in [standard, long_form] {
        let counter = TimerCounter::new(&rt);
        let policy = form(&DynRuntime::new(&counter));

        for inherited in [YEAR, ms(25_000)] {
            let mut call = Deadline::after(&rt, inherited).attach(hang(&policy)).boxed();
            assert!(poll_once(&mut call).await.is_pending());
            assert_eq!(counter.live(), 1);

            drop(call);
            assert_eq!(counter.live(), 0);
            policy.apply(&PolicySettings::default()).unwrap();
        }
    }
}

async fn a_hang_ends_at_the_inherited_deadline<R: Runtime>(rt: R) {
    let policy = standard(&DynRuntime::new(&rt));
    let deadline = Deadline::after(&rt, ms(20));

    let error = deadline.attach(hang(&policy)).await;
    assert!(error.elapsed().unwrap().is_inherited(), "{error:?}");
    assert!(deadline.has_passed(&rt));
}

async fn a_hang_ends_at_the_deadline_after_the_timeout_is_switched_off<R: Runtime>(rt: R) {
    let policy = standard(&DynRuntime::new(&rt));
    let settings = PolicySettings { deadline: Some(ms(20)), timeout: None, ..Default::default() };
    policy.apply(&settings).unwrap();

    assert_eq!(hang(&policy).await.elapsed().unwrap().limit(), ms(20));
}

async fn a_backoff_ends_at_an_earlier_deadline_that_the_call_moves_under<R: Runtime>(rt: R) {
    let policy = standard(&DynRuntime::new(&rt));
    let mut call = pin!(policy.run(async |_| Err::<(), _>(Error::Throttled(ms(10_000)))));
    assert!(poll_once(&mut call).await.is_pending());

    let deadline = Deadline::after(&rt, ms(1_000));
    assert!(deadline.attach(call).await.unwrap_err().elapsed().unwrap().is_inherited());
    assert_eq!(rt.now(), deadline.instant());
}

/// With this many calls in one task, a second timer for the deadline would sometimes fire first.
#[test]
fn hangs_in_a_busy_task_all_end_with_the_error_of_the_last_attempt() {
    Sim::run(0, |rt| async move {
        let policy = standard(&DynRuntime::new(&rt));
        policy
            .apply(&PolicySettings { breaker: None, budget: None, ..Default::default() })
            .unwrap();
        let start = rt.now();

        for error in join_all((0..300).map(|_| hang(&policy))).await {
            assert_matches!(error, PolicyError::Exhausted(_));
        }
        assert_eq!(rt.now() - start, ms(30_000));
    });
}

async fn random_calls_end_by_their_deadline_and_like_those_of_the_long_form<R: Runtime>(rt: R) {
    let mut rng = Rng::new(rt.entropy());
    // The first calls keep the default settings.
    let calls: Vec<_> = (0..300).map(|number| Call::random(&mut rng, number >= 150)).collect();

    let [ours, theirs] =
        [standard, long_form].map(|form| rt.spawn(Client::new(&rt, form).history(calls.clone())));
    let ours = ours.await.unwrap();
    let theirs = theirs.await.unwrap();

    for ((ours, theirs), call) in ours.iter().zip(&theirs).zip(&calls) {
        assert_eq!(ours, theirs, "{call:?}");
    }
    for ending in ["Ok(", "Permanent", "Inherited", "Timeout", "Exhausted", "left"] {
        assert!(ours.iter().any(|line| line.contains(ending)), "a call should end with {ending}");
    }
}

on_every_runtime! {
    seeds = 1;
    a_call_that_waits_has_one_timer,
    a_hang_ends_at_the_inherited_deadline,
    a_hang_ends_at_the_deadline_after_the_timeout_is_switched_off,
}

in_virtual_time! {
    seeds = 30;
    a_backoff_ends_at_an_earlier_deadline_that_the_call_moves_under,
    #[ignore = "slow"]
    random_calls_end_by_their_deadline_and_like_those_of_the_long_form,
}

async fn hang(policy: &Policy<Error>) -> PolicyError<Error> {
    policy.run(|_| pending::<Result<(), Error>>()).await.unwrap_err()
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("{self:?}")]
enum Error {
    Transient,
    Permanent,
    Throttled(Duration),
}

impl Retryable for Error {
    fn is_retryable(&self) -> bool {
        !matches!(self, Self::Permanent)
    }

    fn retry_after(&self) -> Option<Duration> {
        if let Self::Throttled(delay) = self { Some(*delay) } else { None }
    }
}

/// A call whose caller changes partway, as when a cache hands a load to the next waiter.
#[derive(Clone, Debug)]
struct Call {
    method: Method,
    /// The latency and the result of each request, repeated as needed.
    replies: [(Duration, Result<(), Error>); 3],
    /// The first caller's deadline.
    inherited: Duration,
    moves_after: Duration,
    /// Is applied when the first caller stops polling.
    reload: Option<PolicySettings>,
    unpolled_for: Duration,
    next: NextCaller,
}

#[derive(Clone, Copy, Debug)]
enum Method {
    Run,
    Cloned,
    Once,
    Nested,
    Stream,
    Endpoints,
}

#[derive(Clone, Copy, Debug)]
enum NextCaller {
    Leaves,
    Attaches(Duration),
    Runs(Duration),
}

impl Call {
    fn random(rng: &mut Rng, may_reload: bool) -> Self {
        use Method::{Cloned, Endpoints, Nested, Once, Run, Stream};

        let reply = |_| {
            let errors = [Error::Transient, Error::Permanent, Error::Throttled(time(rng))];
            (time_or_never(rng), if rng.below(3) == 0 { Ok(()) } else { Err(rng.pick(&errors)) })
        };
        let replies = std::array::from_fn(reply);
        let limit = time_or_never(rng);
        Self {
            method: rng.pick(&[Run, Cloned, Once, Nested, Stream, Endpoints]),
            replies,
            inherited: time_or_never(rng),
            moves_after: time_or_never(rng),
            reload: (may_reload && rng.below(5) == 0).then(|| settings(rng)),
            unpolled_for: if rng.below(3) == 0 { time(rng) } else { Duration::ZERO },
            next: rng.pick(&[
                NextCaller::Leaves,
                NextCaller::Attaches(limit),
                NextCaller::Runs(limit),
            ]),
        }
    }
}

/// Favors round times, so that replies, timeouts and deadlines coincide.
fn time(rng: &mut Rng) -> Duration {
    let any = rng.below(35_000);
    ms(rng.pick(&[0, 1, 50, 1_000, 5_000, 9_999, 10_000, 20_000, 30_000, any]))
}

fn time_or_never(rng: &mut Rng) -> Duration {
    if rng.below(3) == 0 { YEAR } else { time(rng) }
}

fn settings(rng: &mut Rng) -> PolicySettings {
    let defaults = PolicySettings::default();
    let persistent = RetrySettings { max_attempts: 20, ..Default::default() };
    PolicySettings {
        deadline: Some(ms(rng.pick(&[10_000, 12_000, 30_000]))),
        retry: rng.pick(&[None, defaults.retry, Some(persistent)]),
        budget: rng.pick(&[None, defaults.budget]),
        hedge: rng.pick(&[None, Some(HedgeSettings { after: ms(1_000), at_most: 3 })]),
        breaker: rng.pick(&[None, defaults.breaker]),
        adaptive_rate: false,
        timeout: rng.pick(&[None, Some(ms(5_000)), defaults.timeout]),
    }
}

struct Client {
    rt: DynRuntime,
    policy: Policy<Error>,
    /// A clone of `policy`.
    stored: Policy<Error>,
    inner: Policy<Error>,
    endpoints: Endpoints<u8>,
    /// When each request of the current call began, and under which deadline.
    requests: Mutex<Vec<(Instant, Attempt, Option<Instant>)>>,
}

impl Client {
    fn new(rt: &impl Runtime, form: fn(&DynRuntime) -> Policy<Error>) -> Self {
        // Both clients draw the same jitter.
        let rt = DynRuntime::new(&Repeatable::wrap(rt.clone()));
        let policy = form(&rt);
        Self {
            stored: policy.clone(),
            policy,
            inner: form(&rt),
            endpoints: Endpoints::in_order([1, 2]).build(&rt).unwrap(),
            requests: Mutex::default(),
            rt,
        }
    }

    /// Makes one call after the other, and describes each.
    async fn history(self, calls: Vec<Call>) -> Vec<String> {
        let mut history = Vec::new();
        let mut limit = ms(30_000);
        for call in calls {
            let result = self.drive(&call, self.rt.now() + limit).await;
            limit = call.reload.and_then(|settings| settings.deadline).unwrap_or(limit);

            let requests = std::mem::take(&mut *self.requests.lock().unwrap());
            let breaker = self.policy.breaker_stats();
            history.push(format!("{result} at {:?}: {requests:?}, {breaker:?}", self.rt.now()));
            self.rt.sleep(ms(2_000)).await;
        }
        history
    }

    /// Plays the callers, and checks that the call ends by their deadlines and by its `own`.
    async fn drive(&self, call: &Call, own: Instant) -> String {
        let rt = &self.rt;
        let mut running = self.run(call).boxed();

        let first = Deadline::after(rt, call.inherited);
        let moves = Box::pin(rt.sleep(call.moves_after));
        let ended = match select(Box::pin(first.attach(&mut running)), moves).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        };
        assert!(rt.now() <= own.min(first.instant()), "{call:?} should end by its deadline");

        if let Some(settings) = &call.reload {
            self.stored.apply(settings).unwrap();
        }
        if let Some(result) = ended {
            return format!("{result:?}");
        }

        rt.sleep(call.unpolled_for).await;
        let resumed = rt.now();
        let (result, limit) = match call.next {
            NextCaller::Leaves => return "left".to_owned(),
            NextCaller::Attaches(limit) => {
                (Ok(Deadline::after(rt, limit).attach(running).await), limit)
            }
            NextCaller::Runs(limit) => (Deadline::after(rt, limit).run(rt, running).await, limit),
        };
        assert!(
            rt.now() <= own.clamp(resumed, resumed + limit),
            "{call:?} should end by its deadline"
        );
        format!("{result:?}")
    }

    async fn run(&self, call: &Call) -> Result<(), PolicyError<Error>> {
        let request = |attempt: Attempt| self.request(call, attempt);
        match call.method {
            Method::Run => self.policy.run(request).await,
            Method::Cloned => self.stored.run(request).await,
            Method::Once => self.stored.run_once(request).await,
            Method::Nested => {
                let inner = async |_| self.inner.run(request).await.map_err(|_| Error::Transient);
                self.stored.run(inner).await
            }
            Method::Stream => {
                let open = async |attempt: Attempt| Ok(stream::once(request(attempt)));
                self.stored.run_stream(open).await?.next().await.unwrap()
            }
            Method::Endpoints => {
                self.endpoints.run(&self.stored, |_, attempt| request(attempt)).await
            }
        }
    }

    /// Ignores deadlines, like another crate's client.
    fn request(&self, call: &Call, attempt: Attempt) -> BoxFuture<'static, Result<(), Error>> {
        let mut requests = self.requests.lock().unwrap();
        let (latency, result) = call.replies[requests.len() % call.replies.len()];
        requests.push((self.rt.now(), attempt, Deadline::current().map(|at| at.instant())));
        self.rt.sleep(latency).map(move |()| result).boxed()
    }
}
