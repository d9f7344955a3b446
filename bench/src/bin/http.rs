//! Compares an axum router on `mtaio-hyper`, and with all `mtaio-http` layers, against the bare
//! router on `axum::serve`, in requests per CPU second.
//!
//! It needs Linux and `h2load` (Debian: `nghttp2-client`). Each server is a single-threaded process
//! of its own on the loopback interface, and they take turns.

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, MatchedPath};
use axum::http::request::Parts;
use axum::routing::get;
use axum::serve::ListenerExt;
use mtaio::CancellationToken;
use mtaio::limit::{ConcurrencyLimiter, Rate};
use mtaio::monitor::Registry;
use mtaio::policy::Policy;
use mtaio_http::ReceiveDeadline;
use mtaio_http::server::{
    LimitLayer, MetricsLayer, RejectLayer, RejectionText, TrustedProxies, client_network,
};
use mtaio_hyper::Server;
use mtaio_runtime::Network;
use mtaio_smol::Smol;
use mtaio_tokio::Tokio;
use tower::ServiceBuilder;

type Outcome<T> = Result<T, Box<dyn Error>>;

const ROUNDS: usize = 5;
const REQUESTS: u32 = 40_000;

const BARE: &str = "`axum::serve`";
const ON_TOKIO: &str = "`mtaio-hyper` on tokio";
const ON_SMOL: &str = "`mtaio-hyper` on smol";
const LAYERS: &str = "`axum::serve` with all server layers";
const SIDES: [&str; 4] = [BARE, ON_TOKIO, ON_SMOL, LAYERS];

/// The options that make `h2load` keep 32 requests in flight, on HTTP/1.1 and on HTTP/2.
const PROTOCOLS: [[&str; 2]; 2] = [["--h1", "-c32"], ["-m8", "-c4"]];

fn router() -> Router {
    Router::new().route("/users/{id}", get(async || "ada"))
}

fn route(request: &Parts) -> &str {
    request.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str)
}

/// The route from the guide, with limits that the load doesn't reach.
fn router_with_layers(rt: &Tokio) -> Outcome<Router> {
    let proxies = TrustedProxies::new(["10.0.0.0/8"])?;
    let client = move |request: &Parts| {
        let peer = request.extensions.get::<ConnectInfo<SocketAddr>>()?.0.ip();
        Some(client_network(proxies.client(peer, &request.headers)))
    };
    let permits = ConcurrencyLimiter::new(rt, 1_000)?;
    let layers = ServiceBuilder::new()
        .layer(MetricsLayer::new(rt, &Registry::new(), route)?)
        .layer(RejectionText)
        .layer(LimitLayer::rate(rt, Rate::per_second(10_000_000)?, 1_000_000, client)?)
        .layer(ReceiveDeadline::new(rt, Duration::from_secs(5))?.trust_callers())
        .layer(RejectLayer::new())
        .layer(Policy::builder(rt).concurrency_limit(&permits).build()?.layer_once());
    Ok(router().layer(layers))
}

async fn on_axum(has_layers: bool) -> Outcome<()> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    if has_layers {
        let router = router_with_layers(&Tokio::current()?)?;
        axum::serve(listener, router.into_make_service_with_connect_info::<SocketAddr>()).await?;
    } else {
        axum::serve(listener, router()).await?;
    }
    Ok(())
}

async fn on_mtaio(rt: impl Network, router: Router) -> Outcome<()> {
    let server = Server::bind(&rt, "127.0.0.1:0")?;
    println!("{}", server.local_addr());
    Ok(server.serve(router, &CancellationToken::new()).await?)
}

fn serve(side: &str) -> Outcome<()> {
    // `with_state` builds the routes once instead of for each request. `axum::serve` calls it itself.
    let prepared = router().with_state(());
    if side == ON_SMOL {
        let executor = Arc::new(smol::Executor::new());
        return smol::block_on(executor.run(on_mtaio(Smol::new(&executor), prepared)));
    }
    let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio.block_on(async {
        match side {
            ON_TOKIO => on_mtaio(Tokio::current()?, prepared).await,
            _ => on_axum(side == LAYERS).await,
        }
    })
}

/// A server process, which ends with this value.
struct Process(Child);

impl Process {
    /// The CPU time of all its threads so far, in seconds.
    fn cpu_time(&self) -> Outcome<f64> {
        let mut nanos = 0.0;
        for thread in std::fs::read_dir(format!("/proc/{}/task", self.0.id()))? {
            let stat = std::fs::read_to_string(thread?.path().join("schedstat"))?;
            nanos += stat.split(' ').next().unwrap_or_default().parse::<f64>()?;
        }
        Ok(nanos / 1e9)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn requests_per_cpu_second(side: &str, options: [&str; 2]) -> Outcome<f64> {
    let program = std::env::current_exe()?;
    let mut server = Process(Command::new(program).arg(side).stdout(Stdio::piped()).spawn()?);
    let mut address = String::new();
    BufReader::new(server.0.stdout.take().ok_or("no output")?).read_line(&mut address)?;
    let url = format!("http://{}/users/7", address.trim());
    let before = server.cpu_time()?;
    let load = Command::new("h2load").args(options).args([format!("-n{REQUESTS}"), url]).output();
    let output = String::from_utf8(load.map_err(|error| format!("h2load: {error}"))?.stdout)?;
    if !output.contains(&format!("{REQUESTS} 2xx")) {
        return Err(format!("requests to {side} failed:\n{output}").into());
    }
    Ok(f64::from(REQUESTS) / (server.cpu_time()? - before))
}

fn sorted(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    values
}

fn main() -> Outcome<()> {
    if let Some(side) = std::env::args().nth(1) {
        return serve(&side);
    }

    let mut rows = SIDES.map(|side| format!("| {side} |"));
    for options in PROTOCOLS {
        let round = |_| SIDES.iter().map(|side| requests_per_cpu_second(side, options)).collect();
        let rounds = (0..ROUNDS).map(round).collect::<Outcome<Vec<Vec<f64>>>>()?;
        for (index, row) in rows.iter_mut().enumerate() {
            let ratios = sorted(rounds.iter().map(|round| round[index] / round[0]));
            let [min, median, max] = [0, ROUNDS / 2, ROUNDS - 1].map(|at| ratios[at]);
            *row += &format!(" {median:.2} ({min:.2} to {max:.2}) |");
        }
    }
    println!("| server | HTTP/1.1 | HTTP/2 |\n| --- | --- | --- |\n{}", rows[1..].join("\n"));
    Ok(())
}
