//! Instances that share a rate or a concurrency limit on the simulated Redis.

use futures_util::future::{join_all, join3};
use futures_util::{StreamExt, stream};
use mtaio::limit::Rate;
use mtaio::{Runtime, RuntimeExt};
use mtaio_redis::limit::{Fallback, SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_sim::net::{Link, Net};
use mtaio_sim::redis::Redis;

use crate::caller::{self, Call};
use crate::world::{Error, World, ms};

const INSTANCES: [&str; 2] = ["first", "second"];
const SERVER: &str = "redis";
const PORT: u16 = 6379;
const CALLS: u32 = 16;

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let net = Net::new(w.sim());
    Redis::new(w.sim()).listen(&net.host(SERVER), PORT)?;

    let mut limiters = Vec::new();
    for instance in &INSTANCES[..w.number("instances", "1 2")] {
        // An instance draws its name from the entropy, which depends only on the time.
        w.sleep(ms(1)).await;
        let node = connect(&w, &net, instance)?;
        limiters.push(match w.choose("limiter", "rate permits") {
            "rate" => Limiter::Rate(rate(&w, &node)?),
            _ => Limiter::Permits(permits(&w, &node)?),
        });
    }

    let (outage, (), ()) =
        join3(outage(&w, &net), requests(&w, &limiters), pages(&w, &limiters[0])).await;
    for limiter in &limiters {
        match limiter {
            Limiter::Rate(limiter) => w.fields("stats", &limiter.stats()),
            Limiter::Permits(limiter) => w.fields("stats", &limiter.stats()),
        }
    }
    outage
}

/// Callers that are polled whenever they are woken.
async fn requests(w: &World, limiters: &[Limiter]) {
    let call = |id: u64| limiters[id as usize % limiters.len()].call(w, id);
    if w.flag("together") {
        // Their deadlines tie, as in one request that fans out.
        let ids = 0..u64::from(CALLS);
        join_all(ids.map(async |id| w.outcome("result", id, &caller::wait(w, call(id)).await)))
            .await;
    } else {
        caller::send(w, CALLS, ms(w.number("gap_ms", "200 10")), &call).await;
    }
}

/// A loop whose pending calls aren't polled while its body runs.
async fn pages(w: &World, limiter: &Limiter) {
    let body = w.choose("loop_body", "none none none quick slow calls");
    if body == "none" {
        return;
    }

    w.sleep(w.about(ms(w.number("loop_after", "300 30000")), "loop")).await;
    let fetch = async |id| (id, limiter.call(w, id).await);
    let mut pages = stream::iter(100..110).map(fetch).buffered(4);
    while let Some((id, page)) = pages.next().await {
        w.outcome("page", id, &page);
        match body {
            "quick" => w.sleep(w.about(ms(10), ("body", id))).await,
            "slow" => w.sleep(w.about(ms(700), ("body", id))).await,
            _ => match w.give_up_after(ms(10_000), limiter.call(w, id + 100)).await {
                Some(detail) => w.outcome("detail", id, &detail),
                None => return w.log("blocked", id),
            },
        }
    }
}

async fn outage(w: &World, net: &Net) -> Result<(), Error> {
    let kind = w.choose("outage", "none none none partition restart");
    if kind == "none" {
        if let Some(stall) = w.time("server_stall", "none none none none 1000") {
            w.sleep(w.about(ms(500), "stall")).await;
            net.host(SERVER).stall(stall);
        }
        return Ok(());
    }

    w.sleep(w.about(ms(500), "outage")).await;
    match kind {
        "partition" => net.partition([INSTANCES[0]], [SERVER]),
        _ => net.host(SERVER).crash(),
    }

    w.sleep(w.about(ms(1_000), "recovery")).await;
    match kind {
        "partition" => net.heal(),
        _ => Redis::new(w.sim()).listen(&net.host(SERVER).restart(), PORT)?,
    }
    Ok(())
}

enum Limiter {
    Rate(SharedRateLimiter),
    Permits(SharedConcurrencyLimiter),
}

impl Limiter {
    fn call<'a>(&'a self, w: &'a World, id: u64) -> Call<'a> {
        let weight = 1 + w.pick(("weight", id)) as u32 % w.number::<u32>("weights", "1 2");
        let tries = id % 4 == 3 && w.flag("try");

        Box::pin(async move {
            match self {
                Self::Rate(limiter) if id == 8 && w.flag("pause") => {
                    limiter.pause_until(w.now() + ms(700));
                }
                Self::Rate(limiter) if tries => limiter.try_acquire_many(weight)?,
                Self::Rate(limiter) if w.flag("settle") => limiter.reserve(weight).await?.settle(1),
                Self::Rate(limiter) => limiter.acquire_many(weight).await?,
                Self::Permits(limiter) if tries => drop(limiter.try_acquire_many(weight)?),
                Self::Permits(limiter) => {
                    let _permit = limiter.acquire_many(weight).await?;
                    w.log("admitted", id);
                    w.sleep(w.about(ms(w.number("hold_ms", "5 200")), ("hold", id))).await;
                }
            }
            Ok(String::new())
        })
    }
}

fn rate(w: &World, node: &RedisNode) -> Result<SharedRateLimiter, Error> {
    let rate = Rate::per_second(w.number("rate", "1000 10 3"))?;
    let limiter = SharedRateLimiter::builder(node, "calls", rate, w.number("burst", "2 10"))
        .batch(w.number("batch", "1 1 2"))
        .fallback(fallback(w, rate))
        .build(w)?;

    Ok(match w.time("max_wait", "none none 450 2500") {
        Some(limit) => limiter.max_wait(limit)?,
        None if w.flag("without_waiting") => limiter.without_waiting(),
        None => limiter,
    })
}

fn permits(w: &World, node: &RedisNode) -> Result<SharedConcurrencyLimiter, Error> {
    let limiter = SharedConcurrencyLimiter::builder(node, "calls", w.number("limit", "100 8 2"))
        .fallback(fallback(w, 2))
        .build(w)?;

    Ok(match w.time("max_wait", "none none 450 2500") {
        Some(limit) => limiter.max_wait(limit)?,
        None if w.flag("without_waiting") => limiter.without_waiting(),
        None => limiter,
    })
}

fn fallback<T>(w: &World, share: T) -> Fallback<T> {
    match w.choose("fallback", "refuse admit local") {
        "refuse" => Fallback::Refuse,
        "admit" => Fallback::Admit,
        _ => Fallback::Local(share),
    }
}

fn connect(w: &World, net: &Net, instance: &str) -> Result<RedisNode, Error> {
    let latency = w.about(ms(w.number("link_ms", "1 20")), instance);
    net.set_link(instance, SERVER, Link::new().latency(latency));

    let host = net.host(instance);
    let dial = move |to: Address| {
        let host = host.clone();
        async move { host.connect(&format!("{}:{}", to.host(), to.port())).await }
    };
    Ok(RedisNode::builder(Endpoint::new(SERVER, PORT)).build(w, dial)?)
}
