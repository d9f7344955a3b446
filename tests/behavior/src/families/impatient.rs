//! A steady stream of callers that leave before any timeout fires, and a hang that ends.

use std::future::pending;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use mtaio::limit::{ConcurrencyLimiter, LimiterExt};
use mtaio::policy::{Attempt, Batcher, BoxPolicy, Policy, PolicySettings, give_up_if};
use mtaio::time::{Backoff, Deadline};
use mtaio::{Instant, Runtime, RuntimeExt, TtlCache};

use crate::caller::Call;
use crate::service::Fault;
use crate::world::{Error, World, ms};

const HANG_FROM_MS: u64 = 1_000;
const TRAFFIC_MS: u64 = 25_000;

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let origin = Origin::new(&w)?;
    match w.choose("front", "none batcher cache cache cache") {
        "batcher" => through_batcher(&w, origin).await,
        "cache" => through_cache(&w, origin).await,
        _ => {
            send(&w, &|id| origin.call(id).map(|result| Ok(result?.to_string())).boxed()).await;
            Ok(())
        }
    }
}

async fn through_batcher(w: &World, origin: Origin) -> Result<(), Error> {
    let mut batcher = Batcher::builder(w, move |ids: Vec<u64>| {
        origin.call(ids[0]).map(move |result| vec![result; ids.len()])
    });
    if let Some(limit) = w.time("timeout", "none 3000") {
        batcher = batcher.timeout(limit);
    }
    let batcher = batcher.concurrency(2).build()?;

    send(w, &|id| batcher.call(id).map(|result| Ok(result?.to_string())).boxed()).await;
    w.fields("batcher", &batcher.stats());
    Ok(())
}

async fn through_cache(w: &World, origin: Origin) -> Result<(), Error> {
    let cache = TtlCache::<u64, u64>::builder(100)
        .default_ttl(ms(1_000))
        .load_patience(w.time("load_patience", "60000 60000 60000 none"));
    let cache = Arc::new(cache.build(w)?);

    let read = async |id| {
        let origin = origin.clone();
        let load = move || origin.call(id);
        Ok(match w.choose("read", "load load many refresh") {
            "load" => cache.get_or_load(&0, load).await?.to_string(),
            "refresh" => cache.get_or_refresh(&0, load).await?.to_string(),
            _ => {
                let rows = |_| load().map(|result| result.map(|id| [(0, id), (1, id)]));
                format!("{:?}", cache.get_or_load_many(&[0, 1], rows).await?)
            }
        })
    };

    send(w, &|id| read(id).boxed_local()).await;
    w.fields("cache", &cache.stats());
    Ok(())
}

async fn send<'a>(w: &World, call: &dyn Fn(u64) -> Call<'a>) {
    let gap: u64 = w.number("gap_ms", "150 400 1500");
    let callers = (0..TRAFFIC_MS / gap).map(async |id| {
        w.sleep(ms(gap * id) + w.about(ms(gap / 4), ("arrive", id))).await;

        let patience = match w.choose("patience", "alike alike varied") {
            "alike" => w.nearly(ms(2_000), ("leave", id)),
            _ => w.about(ms(2_000), ("leave", id)),
        };
        let result = if w.flag("deadline") {
            Deadline::after(w, patience).run(w, call(id)).await.ok()
        } else {
            w.give_up_after(patience, call(id)).await
        };

        let result = result.unwrap_or_else(|| Err("left".into()));
        w.outcome("result", id, &result.map_err(|error| error.to_string()));
    });
    join_all(callers).await;
}

/// The dependency, and whatever protects it.
#[derive(Clone)]
struct Origin {
    w: World,
    policy: Arc<BoxPolicy<u64, Fault>>,
    permits: ConcurrencyLimiter,
}

impl Origin {
    fn new(w: &World) -> Result<Self, Error> {
        let classifier = give_up_if(|fault: &Fault| *fault == Fault::Permanent);
        let mut policy =
            Policy::builder(w).settings(&PolicySettings::default(), classifier)?.build()?;
        if w.flag("named") {
            policy = policy.named("stock")?;
        }
        let permits = ConcurrencyLimiter::new(w, 2)?;
        Ok(Self { w: w.clone(), policy: Arc::new(policy.boxed()), permits })
    }

    fn call(&self, id: u64) -> BoxFuture<'static, Result<u64, Fault>> {
        let Self { w, policy, permits } = self.clone();
        let service = w.clone();
        let attempt = move || request(service.clone(), id).boxed();

        Box::pin(async move {
            match w.choose("guard", "none none policy limiter loop") {
                "policy" => {
                    policy.run(move |_: Attempt| attempt()).await.map_err(|_| Fault::Outage)
                }
                "limiter" => permits.run(attempt()).await.map_err(|_| Fault::Busy)?,
                "loop" => {
                    let mut delays = Backoff::exponential(ms(100)).clamped_delays(&w);
                    loop {
                        match attempt().await {
                            Err(Fault::Outage) => w.sleep(delays.next_delay()).await,
                            result => return result,
                        }
                    }
                }
                _ => attempt().await,
            }
        })
    }
}

/// A request that starts during the hang never returns.
async fn request(w: World, id: u64) -> Result<u64, Fault> {
    let attempt = w.next_attempt("origin", id);
    w.log("start", format_args!("origin {id}"));

    let from = Instant::ZERO + ms(HANG_FROM_MS);
    let hang = w.time("hang_ms", "none 2000 6000 12000");
    if hang.is_some_and(|lasts| (from..from + lasts).contains(&w.now())) {
        pending::<()>().await;
    }

    w.sleep(w.nearly(ms(w.number("origin_ms", "50 600 1200")), (id, attempt))).await;
    match w.draw(("fault", id, attempt)) % 10 {
        0 if w.flag("errors") => Err(Fault::Outage),
        1 if w.flag("errors") => Err(Fault::Permanent),
        _ => Ok(id),
    }
}
