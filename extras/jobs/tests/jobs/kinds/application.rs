//! An application's call sites and tests, and its mistakes.

use std::sync::{Arc, Condvar, Mutex};

use anyhow::Context;
use mtaio::cache::{Codec, CodecError};
use mtaio_jobs::testing::{self, CrashTest, DrainError, Effects};
use mtaio_jobs::{
    FailedJob, GiveUp, Job, JobExt, JobKind, JobQueueBuilder, Jobs, JobsBuilder, MemoryStore, Push,
};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::on_every_runtime;
use serde::{Deserialize, Serialize};

use super::{App, Fault, K, Work, eight_kinds, handle, push, work};
use crate::support::simulated::secs;
use crate::support::stores::Notes;

struct Shop {
    jobs: Jobs<Arc<Self>>,
    sent: Notes,
}

#[derive(Serialize, Deserialize)]
struct Mail(String);

impl JobKind for Mail {
    const NAME: &str = "mail";

    fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
        queue.max_attempts(3)
    }

    fn codec() -> impl Codec<Self> + Clone {
        Text
    }
}

#[derive(Clone)]
struct Text;

impl Codec<Mail> for Text {
    fn encode(&self, mail: &Mail, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
        bytes.extend(mail.0.as_bytes());
        Ok(())
    }

    fn decode(&self, bytes: &[u8]) -> Result<Mail, CodecError> {
        Ok(Mail(String::from_utf8_lossy(bytes).into_owned()))
    }
}

async fn mail(job: Job<Mail>, shop: Arc<Shop>) -> anyhow::Result<()> {
    match job.0.as_str() {
        "bounce" => Err(anyhow::anyhow!("attempt {}", job.attempt())).context("no mailbox"),
        "spam" => Err(GiveUp::new("rejected").into()),
        "later" => Err(job.snooze(secs(60)).into()),
        text => {
            shop.sent.add(text);
            Ok(())
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Order(u32);

impl JobKind for Order {
    const NAME: &str = "order";

    fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
        push.id(self.0).group("orders")
    }
}

async fn order(job: Job<Order>, shop: Arc<Shop>) -> anyhow::Result<()> {
    let Shop { jobs, .. } = &*shop;
    job.step("mails", async |_| {
        let mails = ["receipt", "tracking"].map(|text| Mail(text.to_owned()));
        jobs.push_all(mails.iter().map(|mail| jobs.push(mail).key(job.0))).await?;
        jobs.push(&Mail("survey".to_owned())).delay(secs(3_600)).await?;
        anyhow::Ok(())
    })
    .await?;
    job.sleep("cooling-off", secs(14 * 86_400)).await?;
    jobs.push(&Mail("invoice".to_owned())).await?;
    Ok(())
}

fn shop(rt: &impl Runtime) -> Arc<Shop> {
    let jobs = Jobs::<Arc<Shop>>::builder(rt, MemoryStore::new())
        .register(mail)
        .register(order)
        .on_dead(async |job: FailedJob<Mail>, shop: Arc<Shop>| {
            shop.sent.add(format!("dead: {}", job.value.context("no value")?.0));
            anyhow::Ok(())
        })
        .defaults(|queue| queue.max_attempts(5).max_size(16));
    Arc::new(Shop { jobs: jobs.build().unwrap(), sent: Notes::default() })
}

async fn a_test_asserts_on_pushes_and_drains_them_in_a_task<R: Runtime>(rt: R) {
    let shop = shop(&rt);
    let test = rt.spawn(async move {
        let jobs = &shop.jobs;
        jobs.push(&Order(7)).group("acme").await?;
        assert!(!jobs.push(&Order(7)).await?.is_new);
        let pushed = testing::pushed(jobs.queue::<Order>()?).await?;
        assert_eq!((pushed[0].value.0, pushed[0].status.group.as_deref()), (7, Some("acme")));

        let summary = jobs.drain(shop.clone()).await?;
        assert_eq!((summary.succeeded, summary.snoozed), (2, 1));
        assert_eq!(shop.sent.all(), ["receipt", "tracking"]);
        assert_eq!(jobs.drain(shop.clone()).skip_delays().await?.succeeded, 3);
        assert_eq!(shop.sent.all(), ["receipt", "tracking", "survey", "invoice"]);
        anyhow::Ok(())
    });
    test.await.unwrap().unwrap();
}

on_every_runtime! { seeds = 20; a_test_asserts_on_pushes_and_drains_them_in_a_task }

#[test]
fn drain_fails_with_the_error_of_a_job() {
    Sim::run(0, async |sim| {
        let drain = async |text: &str, skips_delays| {
            let shop = shop(&sim);
            shop.jobs.push(&Mail(text.to_owned())).id("a").await.unwrap();
            let drain = shop.jobs.drain(shop.clone());
            let drain = if skips_delays { drain.skip_delays() } else { drain };
            (drain.await.unwrap_err().to_string(), shop.sent.all().join(", "))
        };
        let failed =
            |error, sent: &str| (format!("the mail job \"a\" failed: {error}"), sent.into());
        assert_eq!(drain("bounce", false).await, failed("no mailbox: attempt 1", ""));
        assert_eq!(drain("bounce", true).await, failed("no mailbox: attempt 3", "dead: bounce"));
        assert_eq!(drain("spam", false).await, failed("rejected", "dead: spam"));
        let endless = "the mail job \"a\" is delayed, although delays were skipped 1000 times";
        assert_eq!(drain("later", true).await.0, endless);
    });
}

#[test]
fn a_retry_makes_up_for_an_error_but_not_for_a_panic() {
    Sim::run(0, async |sim| {
        let jobs = eight_kinds(&sim, MemoryStore::new()).build().unwrap();
        push(&jobs, 1, Work(secs(0), Some(Fault::Fails)), 1).await;
        let summary = jobs.drain(App::new(&sim)).skip_delays().await.unwrap();
        assert_eq!((summary.failed, summary.succeeded), (1, 1));

        push(&jobs, 2, Work(secs(0), Some(Fault::Panics)), 1).await;
        let result = jobs.drain(App::new(&sim)).skip_delays().await;
        let Err(DrainError::Failed { kind, error, .. }) = result else { panic!("{result:?}") };
        assert_eq!((kind, &*error), ("k2", "panicked: planted"));
    });
}

#[test]
fn drain_fails_with_a_panic_of_a_cancelled_job() {
    async fn clean_up(job: Job<Order>, (): ()) -> anyhow::Result<()> {
        job.cancelled().await;
        panic!("planted");
    }
    Sim::run(0, async |sim| {
        let jobs = Jobs::builder(&sim, MemoryStore::new()).register(clean_up).build().unwrap();
        jobs.push(&Order(7)).await.unwrap();
        let drain = sim.spawn(jobs.drain(()).into_future());
        sim.sleep(secs(1)).await;
        assert!(jobs.queue::<Order>().unwrap().cancel("7").await.unwrap());
        let error = drain.await.unwrap().unwrap_err();
        assert_eq!(error.to_string(), "the order job \"7\" failed: panicked: planted");
    });
}

#[test]
fn a_successor_does_not_make_up_for_the_error_of_its_predecessor() {
    async fn fail_if_replaced(job: Job<Order>, shop: Arc<Shop>) -> anyhow::Result<()> {
        if job.0 == 7 {
            shop.jobs.push(&Order(8)).id("7").replace().await?;
            anyhow::bail!("planted");
        }
        Ok(())
    }
    Sim::run(0, async |sim| {
        let jobs = Jobs::builder(&sim, MemoryStore::new()).register(fail_if_replaced);
        let jobs = jobs.build().unwrap();
        jobs.push(&Order(7)).await.unwrap();
        let shop = Arc::new(Shop { jobs: jobs.clone(), sent: Notes::default() });
        let error = jobs.drain(shop).await.unwrap_err();
        assert_eq!(error.to_string(), "the order job \"7\" failed: planted");
    });
}

#[test]
fn jobs_of_one_pool_run_on_several_threads() {
    /// Blocks its thread until both jobs have started.
    async fn meet(_: Job<Order>, started: Arc<(Mutex<u32>, Condvar)>) -> anyhow::Result<()> {
        let (count, changed) = &*started;
        *count.lock().unwrap() += 1;
        changed.notify_all();
        let wait = changed.wait_timeout_while(count.lock().unwrap(), secs(20), |count| *count < 2);
        if wait.unwrap().1.timed_out() { Err(GiveUp::new("alone").into()) } else { Ok(()) }
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(4).enable_all().build().unwrap().block_on(async {
        let rt = mtaio_tokio::Tokio::current().unwrap();
        let jobs = Jobs::builder(&rt, MemoryStore::new()).register(meet).build().unwrap();
        for order in [Order(1), Order(2)] {
            jobs.push(&order).await.unwrap();
        }
        let summary = jobs.workers(2, Arc::default()).until_idle().await.into_result().unwrap();
        assert_eq!((summary.succeeded, summary.given_up), (2, 0));
    });
}

#[test]
fn a_kind_has_its_own_codec_and_the_defaults() {
    Sim::run(0, async |sim| {
        let Shop { jobs, .. } = &*shop(&sim);
        // As JSON, it would have 18 bytes.
        jobs.push(&Mail("x".repeat(16))).await.unwrap();
        let error = jobs.push(&Mail("x".repeat(17))).await.unwrap_err();
        assert_eq!(error.to_string(), "the job has 17 bytes, expected 16 or less");
    });
}

#[test]
fn the_crash_test_accepts_a_handler_with_a_context() {
    struct Services(Effects);

    async fn charge(job: Job<Order>, services: Arc<Services>) -> anyhow::Result<()> {
        assert_eq!(job.id(), "7");
        services.0.record_with_key("charge", job.idempotency_key_with_kind()).await;
        Ok(())
    }
    let test = || CrashTest::for_kind(Order(7)).seeds(0..1).expect(["charge"]);
    assert!(test().check_with(|effects| Arc::new(Services(effects)), charge) > 0);

    let without_key = async |_: Job<Order>, services: Services| {
        services.0.record("charge").await;
        anyhow::Ok(())
    };
    assert!(std::panic::catch_unwind(|| test().check_with(Services, without_key)).is_err());
}

#[test]
fn mistakes_are_reported_with_the_name_of_the_kind() {
    Sim::run(0, async |sim| {
        let builder = || Jobs::builder(&sim, MemoryStore::new()).register(handle::<0>);
        let error = |builder: JobsBuilder<App>| builder.build().unwrap_err().to_string();
        let hook = async |_: FailedJob<K<1>>, _: App| anyhow::Ok(());
        let jobs = builder().declare::<K<1>>().build().unwrap();
        let run =
            async |workers: mtaio_jobs::Workers<App>| workers.await.error.unwrap().to_string();
        let workers = |size| jobs.workers(size, App::new(&sim));
        let unknown = K::<2>(work(0));
        let default_hook = async |_: FailedJob<()>| anyhow::Ok(());
        for (error, expected) in [
            (error(builder().defaults(|queue| queue.max_attempts(0))), "0 for the kind \"k0\""),
            (error(builder().defaults(|queue| queue.on_dead(default_hook))), "a default hook"),
            (error(builder().declare::<K<0>>()), "invalid `kind`: \"k0\" twice"),
            (error(builder().declare::<K<1>>().on_dead(hook)), "a hook for the kind \"k1\""),
            (error(Jobs::builder(&sim, MemoryStore::new())), "invalid `kind`: none"),
            (jobs.push(&unknown).await.unwrap_err().to_string(), "K<2>, expected one that was"),
            (jobs.push_all([jobs.push(&unknown)]).await.unwrap_err().source.to_string(), "K<2>"),
            (jobs.schedule("@daily", |_| K::<2>(work(0))).unwrap_err().to_string(), "K<2>"),
            (run(workers(0)).await, "invalid `workers`: 0"),
            (run(workers(1).only::<K<1>>()).await, "invalid `only`: \"k1\""),
            (run(workers(1).except::<K<2>>()).await, "invalid `except`: \"k2\""),
            (run(workers(1).except::<K<0>>()).await, "at least one kind with a handler"),
        ] {
            assert!(error.contains(expected), "{error}");
        }
    });
}
