//! Calls and streamed responses through `Endpoints`.

use std::future::ready;
use std::sync::Arc;

use futures_util::future::join3;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use mtaio::monitor::Registry;
use mtaio::policy::{Attempt, Cost, DynPolicy, Endpoints, Hedge, Policy, Retry, RetryBudget};
use mtaio::{Instant, Runtime, RuntimeExt};

use super::HOSTS;
use crate::service::Fault;
use crate::world::{Error, World, ms};
use crate::{caller, health};

type Host = &'static str;

pub(super) async fn run(w: &World, hosts: &[Host]) -> Result<(), Error> {
    let endpoints = super::endpoints(w, hosts.to_vec(), |host| host)?;
    let policy = policy(w)?;
    let registry = Registry::new();
    let watched = endpoints.clone();
    registry.watch("hosts", move || watched.stats())?;

    let calls = w.number("calls", "5 15 30");
    let gap = ms(w.number("gap_ms", "400 30 1200"));
    let call = |id| call(w, &endpoints, &policy, id).boxed_local();
    let callers = caller::send(w, calls, gap, &call);
    let (replaced, ..) = join3(replace(w, &endpoints), callers, health::check(w, &registry)).await;

    w.fields("endpoints", &endpoints.stats());
    replaced
}

fn policy(w: &World) -> Result<DynPolicy<Fault>, Error> {
    let deadline = ms(w.number("deadline", "30000 30000 2500"));
    let timeout = ms(w.number("timeout", "2000 600"));
    let policy = Policy::builder(w).deadline(deadline);
    if w.choose("stages", "retry retry retry hedge") == "hedge" {
        return Ok(policy.hedge(Hedge::after(ms(130))?).timeout(timeout).build()?.into_dyn());
    }

    let mut retry = Retry::builder().max_attempts(w.number("attempts", "3 3 1 5"));
    if w.flag("budget") {
        retry = retry.budget(&RetryBudget::builder(0.1).min_per_second(0).build()?);
    }
    Ok(policy.retry(retry.only_retryable().build()?).timeout(timeout).build()?.into_dyn())
}

async fn call(
    w: &World,
    endpoints: &Endpoints<Host>,
    policy: &DynPolicy<Fault>,
    id: u64,
) -> Result<String, Error> {
    let cost = Cost::new(2);
    let policy = policy.with_cost(&cost);
    let attempt = |host: Arc<Host>, _: Attempt| ask(w, *host, id).boxed();
    let is_unsent = |fault: &Fault| *fault == Fault::Outage;

    let host = match w.choose("method", "run run run once once_with stream") {
        "run" => endpoints.run(&policy, attempt).await?,
        "once" => endpoints.run_once(&policy, attempt).await?,
        "once_with" => endpoints.run_once_with(&policy, is_unsent, attempt).await?,
        _ => {
            let open = |host: Arc<Host>, _: Attempt| ready(Ok(chunks(w, *host, id)));
            let reply = endpoints.run_stream(&policy, open).await?;
            return Ok(reply.try_collect::<Vec<_>>().await?.join(" "));
        }
    };
    cost.settle_by_ref(1);
    Ok(host.to_owned())
}

fn chunks(w: &World, host: Host, id: u64) -> BoxStream<'_, Result<Host, Fault>> {
    stream::iter(0..2).then(move |_| ask(w, host, id)).boxed()
}

/// Besides the faults that all hosts have, the first one can start with an outage.
async fn ask(w: &World, host: Host, id: u64) -> Result<Host, Fault> {
    let recovery = Instant::ZERO + ms(w.number("outage_ms", "0 0 3000 15000"));
    if host == HOSTS[0] && w.now() < recovery {
        w.log("refused", format_args!("{host} {id}"));
        return Err(Fault::Outage);
    }
    w.call(host, id).await.map(|_| host)
}

async fn replace(w: &World, endpoints: &Endpoints<Host>) -> Result<(), Error> {
    if w.flag("replace") {
        w.sleep(w.about(ms(2_500), "replace")).await;
        endpoints.replace([HOSTS[0], HOSTS[2]])?;
    }
    Ok(())
}
