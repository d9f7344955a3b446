//! Two instances of a service elect a leader to send invoices. When it shuts down, the other one
//! takes over. Both try to send the daily report, and only one does.
//!
//! ```text
//! cargo run -p mtaio-redis --example leader_election -- --redis redis://127.0.0.1:6379
//! ```
//!
//! `--runtime` is `tokio`, `smol` or `sim`. Without a URL, and always in the simulator, a simulated
//! Redis stands in for the server. A real server remembers the claim for a day, so if you run this
//! again, both instances skip the report.

#[cfg(test)]
#[path = "../../../examples/tests/output/mod.rs"]
mod output;

#[cfg(not(test))]
use std::env::args_os;
use std::time::Duration;

use anyhow::{Result, bail};
use lexopt::{Arg, Parser, ValueExt};
use mtaio::cache::CacheNode;
use mtaio::lease::{Lease, Once};
use mtaio::supervisor::Supervisor;
use mtaio::{Accept, CancellationToken, DynNetwork, Network, RuntimeExt};
use mtaio_redis::{Endpoint, RedisNode};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_sim::redis::Redis;

#[cfg(test)]
use self::output::args_os;

const TIMEOUT: Duration = Duration::from_secs(10);

struct Instance {
    name: &'static str,
    tasks: Supervisor,
    reports: Once,
    /// Fires once this instance leads. A real service wouldn't wait for that.
    elected: CancellationToken,
}

impl Instance {
    async fn start(rt: &DynNetwork, name: &'static str, server: &Endpoint) -> Result<Self> {
        let node = RedisNode::builder(server.clone()).timeout(TIMEOUT).connect(rt)?;
        node.ping().await?; // Without a server, the election would wait forever.

        let stop = CancellationToken::new();
        let elected = CancellationToken::new();

        let send_invoices = {
            let stop = stop.clone();
            let elected = elected.clone();
            // Have your database check the fencing token, to reject a former leader's writes.
            async move |_fence: u64| {
                println!("instance {name} leads, and sends invoices");
                elected.cancel();

                stop.cancelled().await;
                println!("instance {name} stops sending invoices");
                anyhow::Ok(())
            }
        };
        let leader = Lease::builder(&node, "example-invoices").build(rt)?;
        let tasks = Supervisor::new(rt, &stop);
        tasks.try_spawn("invoices", leader.leading(&stop, send_invoices));

        // A claim that times out may leave the report unsent, so give it time.
        let reports = Once::builder(&node, "example-reports").timeout(TIMEOUT).build(rt)?;
        Ok(Self { name, tasks, reports, elected })
    }

    async fn send_report(&self, day: &str) -> Result<()> {
        match self.reports.claim(day).await? {
            // If sending fails, `release` the claim, or nobody can try again until it expires.
            Some(_claim) => println!("instance {} sends the report for {day}", self.name),
            None => println!("instance {} skips the report for {day}", self.name),
        }
        Ok(())
    }

    /// Releases the lease, so that the next leader doesn't have to wait for it to expire.
    async fn shutdown(self) -> Result<()> {
        Ok(self.tasks.shutdown(TIMEOUT).await?)
    }
}

async fn run(rt: DynNetwork, server: Option<Endpoint>) -> Result<()> {
    let server = server.map_or_else(|| start_simulated_redis(&rt), Ok)?;

    let a = Instance::start(&rt, "A", &server).await?;
    a.elected.cancelled().await;
    a.send_report("2026-12-24").await?;

    let b = Instance::start(&rt, "B", &server).await?;
    b.send_report("2026-12-24").await?;

    println!("\ninstance A shuts down");
    a.shutdown().await?;
    b.elected.cancelled().await;

    println!("\ninstance B shuts down");
    b.shutdown().await
}

fn start_simulated_redis(rt: &DynNetwork) -> Result<Endpoint> {
    let listener = rt.bind(([127, 0, 0, 1], 0).into())?;
    let url = format!("redis://{}", listener.local_addr()?);

    let redis = Redis::new(rt);
    let spawner = rt.clone();
    let accept = async move {
        while let Ok((connection, _)) = listener.accept().await {
            let redis = redis.clone();
            spawner.spawn(async move { drop(redis.serve(connection).await) }).detach();
        }
    };
    rt.spawn(accept).detach();
    Ok(url.parse()?)
}

fn main() -> Result<()> {
    let mut runtime = String::from("tokio");
    let mut server = None;
    let mut parser = Parser::from_iter(args_os());
    while let Some(arg) = parser.next()? {
        match arg {
            Arg::Long("runtime") => runtime = parser.value()?.string()?,
            Arg::Long("redis") => server = Some(parser.value()?.string()?.parse()?),
            other => bail!(other.unexpected()),
        }
    }

    match runtime.as_str() {
        "tokio" => mtaio_tokio::block_on(|rt| run(DynNetwork::new(&rt), server))?,
        "smol" => mtaio_smol::block_on(|rt| run(DynNetwork::new(&rt), server))?,
        "sim" => Sim::try_run(0, |rt| run(DynNetwork::new(&Net::new(&rt).host("app")), None))?,
        other => bail!("unknown runtime `{other}`, expected tokio, smol or sim"),
    }
}
