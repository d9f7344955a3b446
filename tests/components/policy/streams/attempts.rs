//! An attempt lasts until its first item.

use futures::{StreamExt, TryStreamExt, stream};
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{Always, Cost, Fallback, Hedge, Policy, PolicyEvent, PolicySettings};
use mtaio::time::{Deadline, TimeLimit, timeout};
use mtaio_sim::Sim;
use mtaio_test::on_every_runtime;

use super::*;

on_every_runtime!(seeds = 2; a_borrowing_call_can_be_spawned_and_its_stream_returned);

async fn a_borrowing_call_can_be_spawned_and_its_stream_returned<R: Runtime>(rt: R) {
    struct Provider(&'static str);

    impl Provider {
        async fn chat(
            &self,
            prompt: &str,
        ) -> Result<impl futures::Stream<Item = Result<String, String>> + use<>, String> {
            // It isn't `Unpin`, and its closure takes a reference.
            let prompt = prompt.to_owned();
            let words =
                stream::iter([self.0, "!"]).then(async |word: &'static str| Ok(word.into()));
            Ok(stream::once(async { Ok(prompt) }).chain(words))
        }
    }

    let providers = Endpoints::in_order([Provider("a")]).build(&rt).unwrap();
    let policy = Policy::builder(&rt).retry(retry()).build().unwrap();
    let task = rt.spawn(async move {
        let (prompt, cost) = (String::from("hi "), Cost::new(1));
        let mut reply = providers
            .run_stream(&policy.with_cost(&cost), async |provider, _| provider.chat(&prompt).await)
            .await?;
        assert_eq!(reply.try_next().await?.as_deref(), Some("hi "));
        let alone = policy.run_stream(async |_| Provider("b").chat(&prompt).await).await?;
        Ok::<_, PolicyError<String>>(reply.chain(alone))
    });
    let replies = task.await.unwrap().unwrap();
    assert_eq!(rt.spawn(replies.try_collect::<String>()).await.unwrap().unwrap(), "a!hi b!");
}

#[test]
fn a_source_may_borrow() {
    Sim::run(0, async |rt| {
        let (policy, words) = (Policy::builder(&rt).build().unwrap(), String::from("a b"));
        let source = async |_| Ok::<_, ()>(stream::iter(words.split(' ').map(Ok)));
        let reply = policy.run_stream(source).await.unwrap();
        assert_eq!(reply.try_collect::<Vec<_>>().await, Ok(vec!["a", "b"]));
    });
}

#[test]
fn failures_are_retried_until_the_first_item_and_never_after() {
    Sim::run(0, async |rt| {
        let server = Server::new(&rt);
        let policy = Policy::builder(&rt).retry(retry()).timeout(ms(50)).build().unwrap();
        let mut reply = server.call(&policy, &[&[Fail, Item(9)], &[Hang], BREAKS]).await.unwrap();
        assert_eq!(read(&mut reply).await, (vec![1, 2, 3], Some(BROKEN)));
        assert_eq!((server.requests(), server.open.most(), server.open.now()), (3, 1, 0));

        let error = server.call(&policy, &[&[Fail]]).await.unwrap_err();
        assert_eq!((error.attempts(), error.last()), (4, &BROKEN));
    });
}

#[test]
fn a_hedge_races_for_the_first_item_and_its_loser_holds_nothing() {
    Sim::run(0, async |rt| {
        let (server, permits) = (Server::new(&rt), ConcurrencyLimiter::new(&rt, 2).unwrap());
        let policy = Policy::builder(&rt).hedge(Hedge::after(ms(10)).unwrap());
        let policy = policy.concurrency_limit(&permits).build().unwrap();
        let scripts: [Script; 2] = [&[Wait(30), Item(9)], &[Item(1), Wait(100), Item(2)]];
        let mut reply = server.call(&policy, &scripts).await.unwrap();
        assert_eq!((permits.stats().in_use, server.open.now()), (1, 1));
        assert_eq!(read(&mut reply).await, (vec![1, 2], None));
        assert_eq!((permits.stats().in_use, server.requests()), (0, 2));
    });
}

#[test]
fn a_fallback_replaces_only_a_stream_that_never_started() {
    Sim::run(0, async |rt| {
        let (server, permits) = (Server::new(&rt), ConcurrencyLimiter::new(&rt, 1).unwrap());
        let canned = Fallback::with(async |_: Error| Ok(Reply::new(stream::iter([Ok(7)]))));
        let policy = Policy::builder(&rt).concurrency_limit(&permits);
        let policy = policy.build().unwrap();
        let mut reply = canned.run(server.call(&policy, &[&[Fail]])).await.unwrap();
        assert_eq!(permits.stats().in_use, 0);
        assert_eq!(read(&mut reply).await, (vec![7], None));

        let mut reply = canned.run(server.call(&policy, &[BREAKS])).await.unwrap();
        assert_eq!(read(&mut reply).await, (vec![1, 2, 3], Some(BROKEN)));
    });
}

#[test]
fn a_fallback_can_stream_under_another_policy() {
    Sim::run(0, async |rt| {
        let (server, permits) = (Server::new(&rt), ConcurrencyLimiter::new(&rt, 1).unwrap());
        let backup = Policy::builder(&rt).concurrency_limit(&permits).build().unwrap();
        let other = server.clone();
        let fallback = Fallback::with(async move |_: Error| other.call(&backup, &[WHOLE]).await);
        let policy = Policy::builder(&rt).build().unwrap();
        let mut reply = fallback.run(server.call(&policy, &[&[Fail]])).await.unwrap();
        assert_eq!(permits.stats().in_use, 1);
        assert_eq!(read(&mut reply).await, (vec![1, 2, 3], None));
        assert_eq!(permits.stats().in_use, 0);
    });
}

#[test]
fn timeouts_and_deadlines_end_at_the_first_item() {
    Sim::run(0, async |rt| {
        let server = Server::new(&rt);
        let policy = Policy::builder(&rt).deadline(ms(20)).timeout(ms(10)).idle_timeout(ms(100));
        let policy = policy.build().unwrap();
        let error = server.call(&policy, &[&[Wait(11), Item(1)]]).await.unwrap_err();
        assert_eq!(error.elapsed().unwrap().limit(), ms(10));

        let call = server.call(&policy, &[&[Wait(9), Item(1), Wait(99), Item(2), Wait(99)]]);
        let mut reply = Deadline::after(&rt, ms(15)).run(&rt, call).await.unwrap().unwrap();
        assert_eq!(read(&mut reply).await, (vec![1, 2], None));
    });
}

#[test]
fn an_idle_timeout_yields_one_error_and_ends_the_stream() {
    Sim::run(0, async |rt| {
        let (server, permits) = (Server::new(&rt), ConcurrencyLimiter::new(&rt, 1).unwrap());
        let timeouts = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&timeouts);
        let policy = Policy::builder(&rt).listener(move |event: &PolicyEvent| {
            let is_idle = matches!(event, PolicyEvent::TimedOut { limit, .. } if *limit == ms(50));
            count.fetch_add(is_idle.into(), Ordering::SeqCst);
        });
        let policy = policy.idle_timeout(ms(50)).concurrency_limit(&permits);
        let policy = policy.build().unwrap();
        let mut reply = server.call(&policy, &[&[Item(1), Wait(51), Item(2)]]).await.unwrap();
        let began = rt.now();
        assert_eq!(reply.next().await, Some(Ok(1)));
        // Neither a cancelled wait nor the consumer's deadline affects it.
        assert!(timeout(&rt, ms(20), reply.next()).await.is_err());
        assert!(Deadline::after(&rt, ms(20)).run(&rt, reply.next()).await.is_err());

        let elapsed = *reply.next().await.unwrap().unwrap_err().elapsed().unwrap();
        assert_eq!((elapsed.by(), elapsed.limit()), (TimeLimit::Timeout, ms(50)));
        assert_eq!(elapsed.to_string(), "the stream was idle for 50ms");
        assert_eq!((rt.now() - began, timeouts.load(Ordering::SeqCst)), (ms(50), 1));
        assert_eq!((permits.stats().in_use, server.open.now()), (0, 0));
        assert_eq!(reply.next().await, None);
    });
}

#[test]
fn a_slow_consumer_causes_no_idle_timeout() {
    Sim::run(0, async |rt| {
        let policy = Policy::builder(&rt).idle_timeout(ms(50)).build().unwrap();
        let script: Script = &[Item(1), Wait(40), Item(2), Wait(40), Item(3)];
        let mut reply = Server::new(&rt).call(&policy, &[script]).await.unwrap();
        for item in 1..=3 {
            rt.sleep(ms(1_000)).await;
            assert_eq!(reply.next().await, Some(Ok(item)));
        }
    });
}

#[test]
fn an_open_stream_outlasts_a_reload_and_its_policy() {
    Sim::run(0, async |rt| {
        let (server, permits) = (Server::new(&rt), ConcurrencyLimiter::new(&rt, 1).unwrap());
        let settings = PolicySettings::default();
        let policy =
            Policy::builder(&rt).settings(&settings, Always).unwrap().concurrency_limit(&permits);
        let policy: Streams = policy.build().unwrap();
        let mut reply = server.call(&policy, &[BREAKS]).await.unwrap();
        policy.apply(&PolicySettings { timeout: Some(ms(5)), ..settings }).unwrap();
        read(&mut reply).await;
        assert_eq!(policy.breaker_stats().unwrap().failures, 1);

        let mut reply = server.call(&policy, &[WHOLE]).await.unwrap();
        drop(policy);
        assert_eq!(permits.stats().in_use, 1);
        assert_eq!(read(&mut reply).await, (vec![1, 2, 3], None));
        assert_eq!(permits.stats().in_use, 0);
    });
}
