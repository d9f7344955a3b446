//! No component shows the server's password, or the values that it stores there.

use std::error::Error;

use mtaio::cache::{CacheNode, DistributedCache, Json, LayeredCache};
use mtaio::lease::{Lease, Once};
use mtaio::limit::Rate;
use mtaio::pipeline::pipeline;
use mtaio::queue::Overflow;
use mtaio::time::timeout;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::{Job, JobQueue};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_redis::stream::{Consumer, Entry, Publisher};
use mtaio_redis::{Endpoint, Login, RedisBuilder, RedisNode};
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_test::canary::{CANARY, Search};
use mtaio_test::ms;

/// What the components log or report when none of their calls succeeds.
const OUTAGE: [&str; 6] = [
    "a shared cache continues",
    "a lease's server is unreachable",
    "a shared limiter's server is unreachable",
    "a stream's server is unreachable",
    "mtaio::jobs",
    "can't use its server",
];

fn builder(url: &str) -> RedisBuilder {
    RedisNode::builder(url.parse().unwrap())
}

fn note<T, E: Error + 'static>(search: &Search, result: Result<T, E>) {
    if let Err(error) = result {
        search.texts().error(&error);
    }
}

/// Uses each component once.
async fn use_all(rt: &Host, search: &Search, node: &RedisNode) -> anyhow::Result<()> {
    macro_rules! watch {
        ($($component:ident),*) => {$(
            let watched = $component.clone();
            search.registry().watch(stringify!($component), move || watched.stats())?;
        )*};
    }

    let shared = DistributedCache::<String, String>::builder().namespace("mtaio").codec(Json);
    let shared = shared.node("redis", node.clone()).build(rt)?;
    let layered = LayeredCache::builder(&shared).local_ttl(ms(60_000)).build()?;
    let lease = Lease::builder(node, "leader").build(rt)?;
    let once = Once::builder(node, "reports").build(rt)?;
    let rate = SharedRateLimiter::builder(node, "calls", Rate::per_second(10)?, 10).build(rt)?;
    let permits = SharedConcurrencyLimiter::builder(node, "calls", 10).build(rt)?;
    let queue = JobQueue::<String>::builder("mails").build(rt, RedisJobs::new(node))?;
    let publisher = Publisher::new(node, "orders", Overflow::Error(100))?;
    let consumer = Consumer::builder(node, "orders", "billing").build(rt)?;
    watch!(node, shared, lease, rate, permits, queue, consumer);

    let key = "key".to_owned();
    let value = CANARY.to_owned();
    note(search, node.ping().await);
    note(search, shared.insert(&key, &value).await);
    let load = async || anyhow::Ok(Some(value.clone()));
    let _ = layered.get_or_load(&"other".to_owned(), load).await;
    note(search, lease.try_acquire().await);
    note(search, once.claim(CANARY).await);
    note(search, rate.for_key(CANARY)?.acquire().await);
    note(search, permits.acquire().await);
    note(search, queue.push(&value).header("authorization", CANARY).await);
    note(search, publisher.publish([("token", CANARY)]).await);

    let workers = queue.run(1, async |_: Job<String>| Err::<(), _>("the handler failed"));
    let _ = timeout(rt, ms(3_000), workers.into_future()).await;
    let texts = search.texts().clone();
    let reject = move |entry: Entry| {
        texts.debug(&entry);
        std::future::ready(entry.text("missing").map(drop))
    };
    let billing = pipeline::<anyhow::Error>().then(reject).skip(|_| true).build()?;
    let stop = CancellationToken::new();
    stop.cancel_on(rt, rt.sleep(ms(3_000)));
    search.texts().debug(&billing.serve(rt, &consumer).until(&stop).await);

    search.texts().debug(&(node, shared, layered, lease, once, rate, permits));
    search.texts().debug(&(queue, publisher, consumer));
    Ok(())
}

/// Runs all components on a server that `intercept` may answer for.
fn check(builder: RedisBuilder, intercept: fn(&[&[u8]]) -> Option<Reply>, expected: &[&str]) {
    Sim::run(0, async |rt| {
        let search = Search::start(&rt);
        let net = Net::new(&rt);
        let redis = Redis::new(&rt);
        redis.listen(&net.host("redis"), 6379).unwrap();
        redis.intercept(intercept);

        search.texts().debug(&builder);
        let host = net.host("api");
        let node = builder.connect(&host).unwrap();
        use_all(&host, &search, &node).await.unwrap();
        search.finish(expected);
    });
}

#[test]
fn a_password_that_is_rejected_stays_hidden() {
    let login = async |_| std::io::Result::Ok(Login::new("app", CANARY));
    for builder in [
        builder(&format!("redis://app:{CANARY}@redis")),
        builder(&format!("redis://app@redis?password={CANARY}")),
        builder("redis://redis").login(login),
        RedisNode::builder(Endpoint::new("redis", 6379).with_login("app", CANARY)),
    ] {
        check(builder, |_| None, &[&OUTAGE[..], &["WRONGPASS"]].concat());
    }
}

#[test]
fn the_password_of_an_unreachable_server_stays_hidden() {
    let expected = [&OUTAGE[..], &["no connection to redis:1"]].concat();
    check(builder(&format!("redis://:{CANARY}@redis:1")), |_| None, &expected);
}

#[test]
fn values_stay_hidden_if_the_server_quotes_the_commands_that_it_rejects() {
    let echo = |command: &[&[u8]]| {
        let arguments = command[1..].join(&b' ').escape_ascii().to_string();
        let error = format!("ERR unknown command 'it', with args beginning with: '{arguments}'");
        (!matches!(command[0], b"HELLO" | b"CLIENT" | b"PING")).then_some(Reply::Error(error))
    };
    let expected = [&OUTAGE[..], &["unknown command"]].concat();
    check(builder(&format!("redis://:{CANARY}@redis")), echo, &expected);
}

#[test]
fn values_stay_hidden_if_their_handlers_fail() {
    let expected = ["the handler failed", "an entry became a dead letter", "Entry {"];
    check(builder(&format!("redis://:{CANARY}@redis")), |_| None, &expected);
}
