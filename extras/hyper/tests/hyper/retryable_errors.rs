//! An error of any mtaio crate is as retryable in a box or in anyhow as it is bare.

use std::convert::Infallible;
use std::error::Error;
use std::future::pending;
use std::io;
use std::panic::resume_unwind;
use std::pin::pin;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use http::Version;
use mtaio::batch::BatcherError;
use mtaio::cache::{
    CodecError, DistributedCache, DistributedError, EnvelopeError, LayeredError, LoadError,
    NodeError,
};
use mtaio::event::{HandlerError, PublishError};
use mtaio::executor::{GatherError, RunError};
use mtaio::lease::LeaseError;
use mtaio::limit::{AcquireError, TryAcquireError, WeightError};
use mtaio::monitor::Unsupported;
use mtaio::observable::Conflict;
use mtaio::pipeline::{PipelineError, ServeError};
use mtaio::policy::{BreakerError, CircuitBreaker, Policy, PolicyError, Retry};
use mtaio::queue::{Closed, PutError, TaskDoneError, TryGetError};
use mtaio::scope::{ResourceScope, ScopeError};
use mtaio::stream::StreamExt as _;
use mtaio::time::{CascadeError, GroupError, timeout};
use mtaio::{ConfigError, GiveUp, JoinError, RetryAfter, Retryable};
use mtaio_http::ClientLayer;
use mtaio_http::client::Failure;
use mtaio_hyper::Client;
use mtaio_jobs::store::{MemoryStore, StoreError};
use mtaio_jobs::{JobQueue, PushError, WaitError};
use mtaio_redis::stream::{FieldError, StreamError};

use crate::common::*;

type BoxError = Box<dyn Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Transparent<E>(E);

fn verdict(error: &(impl Retryable + ?Sized)) -> (bool, Option<Duration>, bool) {
    (error.is_retryable(), error.retry_after(), error.is_outage())
}

#[track_caller]
fn check<E: Error + Retryable + Send + Sync + 'static>(error: E, is_retryable: bool) {
    let bare = verdict(&error);
    assert_eq!(bare.0, is_retryable, "{error:?}");
    assert_eq!(verdict(&error as &(dyn Error + 'static)), bare, "boxed: {error:?}");
    let error = anyhow::Error::new(Transparent(error));
    assert_eq!(verdict(&*error), bare, "in anyhow: {error:?}");
    let error = BoxError::from(error.context("context"));
    assert_eq!(verdict(&error), bare, "in anyhow with a context, boxed: {error:?}");
}

#[test]
fn every_error_keeps_its_verdict() {
    simulate(1, async |net| {
        let (rt, _api) = (net.host("client"), net.host("api"));
        let elapsed = timeout(&rt, secs(1), pending::<()>()).await.unwrap_err();
        let busy = || RetryAfter::new(secs(7), "busy");
        let down = || NodeError::unavailable("down");

        check(elapsed, true);
        check(busy(), true);
        check(GiveUp::new(busy()), false);
        check(JoinError::Cancelled, false);
        check(ConfigError::new("limit", "0", "1 or more"), false);
        check(GroupError::Elapsed(elapsed), true);
        check(GroupError::Join(JoinError::Cancelled), false);
        check(CascadeError::Failed(busy()), true);
        check(RunError::Elapsed(elapsed), true);
        check(RunError::Closed, false);
        check(GatherError::Failed { index: 0, error: busy() }, true);
        check(ScopeError::Failed { error: busy(), close_errors: Vec::new() }, true);
        check(PutError::Full("any item"), true);
        check(Closed, false);
        check(TryGetError::Empty, true);
        check(TaskDoneError, false);
        check(PublishError::Full("any message"), true);
        check(HandlerError::Failed(busy().into()), false);
        check(Conflict("any value"), true);
        check(WeightError::new(9, 5), false);
        check(AcquireError::Full { waiting: 1 }, true);
        check(TryAcquireError::Limited { retry_after: Some(secs(2)) }, true);
        check(PolicyError::Failed(busy()), true);
        check(BreakerError::Failed(busy()), true);
        check(BatcherError::Failed(busy()), true);
        check(PipelineError::Failed { stage: "parse".into(), error: busy(), dropped: 0 }, true);
        check(ServeError::<Infallible>::Source(busy().into()), true);
        check(Unsupported::new("memory", "no /proc"), false);
        check(down(), true);
        check(EnvelopeError::Damaged, false);
        check(LoadError::<Infallible>::Elapsed(elapsed), true);
        check(LeaseError::Server(down()), true);
        check(StreamError::Server(down()), true);
        check(FieldError::Missing { entry: "1-0".into(), field: "id".into() }, false);
        check(StoreError::unavailable("down"), true);
        check(StoreError::refused("no"), false);
        check(PushError::Store { id: "1".into(), source: StoreError::unavailable("down") }, true);
        check(WaitError::Store(StoreError::unavailable("down")), true);
        check(WaitError::Elapsed(elapsed), true);
        check(mtaio::Error::from(LoadError::Failed(mtaio::Error::from(busy()).into())), true);

        // A failed close is final, whatever its cause. A resource that is in use can still be closed later.
        let not_closed = async |is_in_use: bool| {
            let scope = ResourceScope::new(&rt);
            let guard =
                scope.defer("file", async || Err::<(), _>(RetryAfter::new(secs(7), "busy")));
            let _guard = is_in_use.then_some(guard);
            scope.close_all().await.unwrap_err()
        };
        for is_in_use in [false, true] {
            check(not_closed(is_in_use).await, is_in_use);
            check(not_closed(is_in_use).await.into_vec().remove(0), is_in_use);
            check(ScopeError::<Infallible>::NotClosed(not_closed(is_in_use).await), false);
        }

        let panics = async |()| -> u8 { resume_unwind(Box::new("a bug")) };
        check(
            pin!(stream::iter([()]).map_async(1, panics)?).next().await.unwrap().unwrap_err(),
            false,
        );

        let [queue, other] =
            ["a", "b"].map(|name| JobQueue::<u8>::builder(name).build(&rt, MemoryStore::new()));
        let (queue, other) = (queue?, other?);
        let misdirected = async || queue.push_all([other.push(&1)]).await.unwrap_err();
        check(misdirected().await, false);
        let mut error = misdirected().await;
        error.source = PushError::Store { id: "1".into(), source: StoreError::unavailable("down") };
        check(error, true);

        // The last attempt was rejected, so the error's source is that of an earlier one.
        let breaker = CircuitBreaker::builder(&rt).window(1).min_calls(1).build()?;
        let policy = Policy::builder(&rt)
            .retry(Retry::builder().any_error().build()?)
            .breaker(&breaker)
            .build()?;
        check(policy.run(async |_| Err::<(), _>(Failure::Permanent)).await.unwrap_err(), true);

        let unreachable = mtaio_redis::RedisNode::builder("redis://api".parse()?).connect(&rt)?;
        let cache = DistributedCache::<String, String>::builder()
            .namespace("mtaio")
            .node("api", unreachable)
            .build(&rt)?;
        let key = "key".to_owned();
        check(cache.get(&key).await.unwrap_err(), true);
        let DistributedError::Quorum(quorum) = cache.get(&key).await.unwrap_err() else {
            anyhow::bail!("expected a missed quorum");
        };
        check(quorum, true);
        check(LayeredError::<Infallible>::Remote(cache.get(&key).await.unwrap_err().into()), true);

        let http = Client::new(&rt);
        let broken =
            tower::service_fn(async |_| Err::<http::Response<()>, _>(io::Error::other("reset")));
        let layer = ClientLayer::new(&rt)?;
        for (url, is_retryable) in [("http://api/", true), ("ftp://api/", false)] {
            let get = || request(Version::HTTP_11, url);
            check(http.send(get()).await.unwrap_err(), is_retryable);
            check(layer.wrap(http.clone()).send(get()).await.unwrap_err(), is_retryable);
        }
        check(
            layer.wrap(broken).send(request(Version::HTTP_11, "http://b/")).await.unwrap_err(),
            true,
        );
        let status = http::StatusCode::TOO_MANY_REQUESTS;
        check(Failure::Status { status, retry_after: Some(secs(3)) }, true);
        Ok(())
    });
}

#[test]
fn the_umbrella_error_keeps_a_give_up() {
    let error = mtaio::Error::from(CodecError::from(GiveUp::new("no")));
    assert!(GiveUp::is_in(&error));
}
