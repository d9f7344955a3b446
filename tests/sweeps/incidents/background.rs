//! Services with a supervisor, a pipeline, a broker, a lease or jobs.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use futures::{FutureExt, stream};
use mtaio::cache::{NodeError, NodeFuture};
use mtaio::lease::{Lease, LeaseReply, LeaseRequest, LeaseStore};
use mtaio::pipeline::{Broker, BrokerSource, Parallel, Reply, pipeline};
use mtaio::supervisor::{Restart, Supervisor};
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::{Job, JobQueue, MemoryStore};
use mtaio_redis::RedisNode;
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::net::Net;
use mtaio_sim::redis::Redis;

use super::service::{Dependency, EVENT_END, EVENT_START, Fault, Service, TICK};
use crate::support::{MINUTE, SECOND};

fn supervisor(service: &Service) -> Result<Arc<Supervisor>> {
    let tasks = Supervisor::new(&service.rt, &CancellationToken::new());
    let tasks = Arc::new(tasks.restart(Restart::new().unlimited_restarts())?);
    let watched = Arc::clone(&tasks);
    service.registry.watch("background", move || watched.stats())?;
    Ok(tasks)
}

/// Keeps making calls, until one fails.
fn work(service: &Service, fault: Fault) -> BoxFuture<'static, Result<()>> {
    let service = service.clone();
    Box::pin(async move {
        loop {
            service.call(fault).await?;
            service.rt.sleep(TICK).await;
        }
    })
}

pub(super) fn supervised_loop(service: &Service, fault: Fault) -> Result<()> {
    let worker = service.clone();
    supervisor(service)?.try_spawn("shipping", move || work(&worker, fault));
    Ok(())
}

pub(super) fn periodic(service: &Service, fault: Fault, period: Duration) -> Result<()> {
    let run = service.dependency(fault);
    Ok(supervisor(service)?.try_spawn_every("price refresh", period, move || run())?)
}

/// A task fails for two minutes, then succeeds, and is never run again.
pub(super) fn task_that_succeeds_after_retries(service: &Service) -> Result<()> {
    let tasks = supervisor(service)?;
    let run = service.dependency(Fault::Fail);
    service.at(EVENT_END - 2 * MINUTE, move |_| tasks.try_spawn_until_ok("warm-up", move || run()));
    Ok(())
}

/// Its only stage skips the items that fail.
pub(super) fn import(service: &Service, fault: Fault) -> Result<()> {
    let store = service.dependency(fault);
    let import = pipeline::<anyhow::Error>().then(move |(): ()| store()).skip(|_| true).build()?;
    service.registry.watch_pipeline("import", &import)?;

    let rt = service.rt.clone();
    let rows = stream::unfold(rt.clone(), |rt| rt.sleep(TICK).map(|()| Some(((), rt))));
    service.spawn(async move { drop(import.run(&rt, rows).await) }.boxed());
    Ok(())
}

/// Has a new message in every tick.
struct Orders {
    service: Service,
    fault: Fault,
}

impl Broker for Orders {
    type Message = ();
    type Error = anyhow::Error;

    async fn fetch(&self, _max: usize) -> Result<Vec<()>> {
        self.service.call(self.fault).await?;
        self.service.rt.sleep(TICK).await;
        Ok(vec![()])
    }

    fn attempt(&self, (): &()) -> u32 {
        1
    }

    async fn reply(&self, (): &(), _reply: Reply<'_>) -> Result<()> {
        self.service.call(self.fault).await
    }
}

pub(super) fn broker(service: &Service, of_broker: Fault, of_handler: Fault) -> Result<()> {
    let rt = service.rt.clone();
    let orders = Orders { service: service.clone(), fault: of_broker };
    let orders = BrokerSource::builder(orders).lease(30 * SECOND).build(&rt)?;
    let watched = orders.clone();
    service.registry.watch("orders", move || watched.stats())?;

    let bill = service.dependency(of_handler);
    let bill = move |_: Arc<()>| bill();
    let billing = pipeline::<anyhow::Error>().map_async(Parallel::unordered(16), bill).build()?;
    service.registry.watch_pipeline("orders", &billing)?;
    service.spawn(async move { drop(billing.serve(&rt, &orders).await) }.boxed());
    Ok(())
}

/// Gives the same reply to every request, unless it is down.
#[derive(Clone)]
struct Leases {
    server: Dependency,
    reply: LeaseReply,
}

impl LeaseStore for Leases {
    fn hold<'a>(&'a self, _request: LeaseRequest<'a>) -> NodeFuture<'a, LeaseReply> {
        Box::pin(async move {
            (self.server)().await.map_err(NodeError::unavailable)?;
            Ok(self.reply)
        })
    }
}

fn lease(service: &Service, fault: Fault, reply: LeaseReply) -> Result<Lease> {
    let store = Leases { server: service.dependency(fault), reply };
    let lease = Lease::builder(&store, "invoices").build(&service.rt)?;
    let watched = lease.clone();
    service.registry.watch("invoices", move || watched.stats())?;
    Ok(lease)
}

/// Two instances, of which the second never gets the lease.
pub(super) fn election(service: &Service, of_store: Fault, of_leader: Fault) -> Result<()> {
    let follower = (service.instance("b")?, LeaseReply::Taken(10 * SECOND));
    for (instance, reply) in [(service.clone(), LeaseReply::Held(1)), follower] {
        let lease = lease(&instance, of_store, reply)?;
        let tasks = supervisor(&instance)?;
        let lead = move |_fence: u64| work(&instance, of_leader);
        tasks.try_spawn("invoices", lease.leading(&CancellationToken::new(), lead));
    }
    Ok(())
}

/// A lease that is held for two minutes in twenty.
pub(super) fn lock(service: &Service) -> Result<()> {
    let lease = lease(service, Fault::None, LeaseReply::Held(1))?;
    let rt = service.rt.clone();
    service.every(20 * MINUTE, move |_| {
        let lease = lease.clone();
        let rt = rt.clone();
        async move { lease.run(|_fence| rt.sleep(2 * MINUTE)).await }
    });
    Ok(())
}

pub(super) type Mails = JobQueue<String>;

pub(super) fn mails(service: &Service) -> Result<Mails> {
    Ok(Mails::builder("mails").max_attempts(25).build(&service.rt, MemoryStore::new())?)
}

/// Watches the queue, and pushes a numbered job every 15 s.
pub(super) fn feed(service: &Service, mails: &Mails) -> Result<()> {
    let watched = mails.clone();
    service.registry.watch("mails", move || watched.stats())?;

    let mails = mails.clone();
    service.every(5 * TICK, move |number| push(mails.clone(), number.to_string()));
    Ok(())
}

pub(super) async fn push(mails: Mails, mail: String) {
    let _ = mails.push(&mail).await;
}

/// Runs four workers until `stop` is cancelled. `fault` returns the fault of a job.
fn start_workers(
    service: &Service,
    mails: Mails,
    stop: CancellationToken,
    fault: fn(&str) -> Fault,
) {
    let worker = service.clone();
    let send = move |mail: Job<String>| worker.call(fault(&mail));
    service.spawn(async move { drop(mails.run(4, send).until(&stop).await) }.boxed());
}

pub(super) fn jobs(service: &Service, mails: Mails, fault: fn(&str) -> Fault) -> Result<()> {
    feed(service, &mails)?;
    start_workers(service, mails, CancellationToken::new(), fault);
    Ok(())
}

pub(super) fn jobs_all_fail(service: &Service) -> Result<()> {
    jobs(service, mails(service)?, |_| Fault::Fail)
}

pub(super) fn one_job_hangs(service: &Service) -> Result<()> {
    let mails = mails(service)?;
    let pushed = mails.clone();
    service.at(EVENT_START, |service| service.spawn(push(pushed, "hang".into()).boxed()));
    jobs(service, mails, |mail| if mail == "hang" { Fault::Hang } else { Fault::None })
}

/// A batch keeps the workers busy for 20 minutes.
pub(super) fn nightly_jobs(service: &Service) -> Result<()> {
    let mails = mails(service)?;
    let pushed = mails.clone();
    service.at(EVENT_START, move |service| {
        (0..160).for_each(|_| service.spawn(push(pushed.clone(), "digest".into()).boxed()));
    });
    jobs(service, mails, |mail| if mail == "digest" { Fault::Slow(30) } else { Fault::None })
}

pub(super) fn no_workers(service: &Service) -> Result<()> {
    let mails = mails(service)?;
    feed(service, &mails)?;

    let stop = CancellationToken::new();
    start_workers(service, mails.clone(), stop.clone(), |_| Fault::None);
    service.at(EVENT_START, move |_| stop.cancel());
    service.at(EVENT_END, |service| {
        start_workers(service, mails, CancellationToken::new(), |_| Fault::None);
    });
    Ok(())
}

pub(super) fn job_store_down(service: &Service) -> Result<()> {
    let net = Net::new(&service.rt);
    Redis::new(&service.rt).listen(&net.host("redis"), 6379)?;
    let host = net.host("app");
    let node = RedisNode::builder("redis://redis".parse()?).connect(&host)?;
    let mails = Mails::builder("mails").build(&host, RedisJobs::new(&node))?;
    service.registry.watch("redis", move || node.stats())?;

    let cut = net.clone();
    service.at(EVENT_START, move |_| cut.partition(["app"], ["redis"]));
    service.at(EVENT_END, move |_| net.heal());
    jobs(service, mails, |_| Fault::None)
}
