//! Compares the CPU time of an axum route with all `mtaio-http` layers against the same route with no layers.
//!
//! `cargo run --profile bench -p mtaio-bench --bin http_route`. It needs `wrk`, which Debian packages. Each
//! side runs in its own process, and they take turns.

#![allow(clippy::disallowed_methods, reason = "it measures by the real clock")]

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, MatchedPath};
use axum::http::request::Parts;
use axum::routing::get;
use mtaio::limit::{ConcurrencyLimiter, Rate};
use mtaio::monitor::Registry;
use mtaio::policy::Policy;
use mtaio::{ConfigError, Runtime};
use mtaio_http::ReceiveDeadline;
use mtaio_http::server::{
    LimitLayer, MetricsLayer, RejectLayer, RejectionText, TrustedProxies, client_network,
};
use mtaio_tokio::Tokio;
use tower::ServiceBuilder;

type Outcome<T> = Result<T, Box<dyn Error>>;

const ROUNDS: usize = 25;
const SIDES: [&str; 2] = ["bare", "layers"];

fn route(request: &Parts) -> &str {
    request.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str)
}

fn bare() -> Router {
    Router::new().route("/users/{id}", get(async || "ada"))
}

/// The route from the `http.md` guide, with limits that the load doesn't reach.
fn layers(rt: &impl Runtime) -> Result<Router, ConfigError> {
    let proxies = TrustedProxies::new(["10.0.0.0/8"])?;
    let client = move |request: &Parts| {
        let peer = request.extensions.get::<ConnectInfo<SocketAddr>>()?.0.ip();
        Some(client_network(proxies.client(peer, &request.headers)))
    };
    let at_once = ConcurrencyLimiter::new(rt, 1_000)?;
    let layers = ServiceBuilder::new()
        .layer(MetricsLayer::new(rt, &Registry::new(), route)?)
        .layer(RejectionText)
        .layer(LimitLayer::rate(rt, Rate::per_second(10_000_000)?, 1_000_000, client)?)
        .layer(ReceiveDeadline::new(rt, Duration::from_secs(5))?)
        .layer(RejectLayer::new())
        .layer(Policy::builder(rt).concurrency_limit(&at_once).build()?.layer());
    Ok(bare().layer(layers))
}

async fn serve(side: &str) -> Outcome<()> {
    let router = if side == "bare" { bare() } else { layers(&Tokio::current()?)? };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    axum::serve(listener, router.into_make_service_with_connect_info::<SocketAddr>()).await?;
    Ok(())
}

/// A server in its own process, which is stopped on drop.
struct Server {
    process: Child,
    url: String,
}

impl Server {
    fn start(side: &str) -> Outcome<Self> {
        let program = std::env::current_exe()?;
        let mut process = Command::new(program).arg(side).stdout(Stdio::piped()).spawn()?;
        let mut address = String::new();
        let output = process.stdout.take().ok_or("the server has no output")?;
        BufReader::new(output).read_line(&mut address)?;
        Ok(Self { process, url: format!("http://{}/users/7", address.trim()) })
    }

    /// The CPU time that the process has used so far, in clock ticks.
    fn ticks(&self) -> Outcome<f64> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.process.id()))?;
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or("").split_whitespace().collect();
        let field = |at: usize| fields.get(at).ok_or("`stat` has other fields");
        Ok(field(11)?.parse::<f64>()? + field(12)?.parse::<f64>()?)
    }

    /// The CPU time per request, in microseconds, under load from 32 connections.
    fn micros_per_request(&self) -> Outcome<f64> {
        let before = self.ticks()?;
        let wrk = Command::new("wrk").args(["-t1", "-c32", "-d1s", &self.url]).output();
        let output = String::from_utf8(wrk.map_err(|error| format!("wrk: {error}"))?.stdout)?;
        let line = output.lines().find(|line| line.contains("requests in"));
        let requests = line.and_then(|line| line.split_whitespace().next()).ok_or("wrk failed")?;
        if let Some(refused) = output.lines().find(|line| line.contains("Non-2xx")) {
            return Err(refused.trim().into());
        }
        // A tick is 10 ms on Linux.
        Ok((self.ticks()? - before) * 10_000.0 / requests.parse::<f64>()?)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome<()> {
    if let Some(side) = std::env::args().nth(1) {
        return serve(&side).await;
    }
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        // New processes for each round: memory layout alone can slow one down by 10 %.
        let [bare, layers] = SIDES.map(|side| Server::start(side)?.micros_per_request());
        rounds.push((bare?, layers?));
    }
    println!(
        "CPU time of a request: {:.1} us bare, {:.1} us with all layers, ratio {:.2}",
        median(rounds.iter().map(|round| round.0).collect()),
        median(rounds.iter().map(|round| round.1).collect()),
        median(rounds.iter().map(|round| round.1 / round.0).collect()),
    );
    Ok(())
}
