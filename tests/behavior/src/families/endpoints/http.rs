//! `ClientLayer` and `mtaio-hyper` on the simulated network, where hosts crash or go silent.

use std::panic::AssertUnwindSafe;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join3};
use http::{Method, Request, Response, StatusCode, Version};
use http_body_util::BodyExt;
use mtaio::monitor::Registry;
use mtaio::policy::PolicySettings;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_http::client::BaseUrl;
use mtaio_http::{ClientLayer, ClientService};
use mtaio_hyper::{Client, Server};
use mtaio_sim::net::{Host, Link, Net};
use tower_service::Service;

use super::HOSTS;
use crate::service::Fault;
use crate::world::{Error, World, ms};
use crate::{caller, health};

const CLIENT: &str = "shop";

pub(super) async fn run(w: &World, hosts: &[&'static str]) -> Result<(), Error> {
    let net = Net::new(w.sim());
    let layer = layer(w, hosts)?;
    let client = layer.wrap(client(w, &net.host(CLIENT))?);
    let registry = Registry::new();
    layer.watch(&registry, "hosts")?;

    let mut stops = Vec::new();
    for name in hosts {
        stops.push(serve(w, &net.host(name))?);
        // No jitter: the simulator would draw it in the order of the writes.
        net.set_link(CLIENT, name, Link::new().latency(w.about(ms(5), name)));
    }

    let calls = w.number("requests", "3 6 12");
    let gap = ms(w.number("gap_ms", "400 30 1200"));
    let request = |id| request(w, &client, id).boxed_local();
    let callers = caller::send(w, calls, gap, &request);
    let (restored, ..) =
        join3(outage(w, &net, &stops[0]), callers, health::check(w, &registry)).await;
    restored
}

fn layer(w: &World, hosts: &[&str]) -> Result<ClientLayer, Error> {
    let mut settings = PolicySettings::default();
    if let Some(timeout) = w.time("request_timeout", "none none none 2000") {
        settings.timeout = Some(timeout);
    }
    if w.flag("no_retry") {
        settings.retry = None;
    }
    let layer = ClientLayer::with_settings(w, &settings)?;

    let urls = hosts.iter().map(|host| format!("http://{host}"));
    Ok(match w.choose("upstreams", "urls urls endpoints none") {
        "urls" => layer.upstreams(urls)?,
        "endpoints" => {
            let urls = urls.map(|url| url.parse()).collect::<Result<_, _>>()?;
            layer.upstream_endpoints(&super::endpoints(w, urls, BaseUrl::authority)?)
        }
        _ => layer,
    })
}

fn client(w: &World, host: &Host) -> Result<Client, Error> {
    let mut builder = Client::builder();
    if let Some(timeout) = w.time("connect_timeout", "none none none 1500") {
        builder = builder.connect_timeout(timeout);
    }
    Ok(builder.build(host)?)
}

async fn request(w: &World, client: &ClientService<Client>, id: u64) -> Result<String, Error> {
    let version = if w.flag("http2") { Version::HTTP_2 } else { Version::HTTP_11 };
    let request = Request::builder().version(version).uri(format!("http://{}/{id}", HOSTS[0]));
    let request = match w.choose("request", "get get post post keyed") {
        "get" => request,
        "post" => request.method(Method::POST),
        _ => request.method(Method::POST).header("idempotency-key", id),
    };

    let response = client.send(request.body(String::new())?).await?;
    if !response.status().is_success() {
        return Err(response.status().to_string().into());
    }
    Ok(String::from_utf8(response.collect().await?.to_bytes().into())?)
}

async fn outage(w: &World, net: &Net, stop: &CancellationToken) -> Result<(), Error> {
    let kind = w.choose("outage", "none crash shutdown switched_off switched_off two_off two_off");
    if kind == "none" {
        return Ok(());
    }

    let host = net.host(HOSTS[0]);
    w.sleep(w.about(ms(w.number("outage_after", "1 1 1000")), "outage")).await;
    match kind {
        "crash" => host.crash(),
        "shutdown" => stop.cancel(),
        "switched_off" => net.partition([CLIENT], [host.name()]),
        _ => net.partition([CLIENT], [host.name(), net.host(HOSTS[1]).name()]),
    }

    w.sleep(ms(w.number("down_ms", "20000 3000"))).await;
    net.heal();
    serve(w, &host.restart())?;
    Ok(())
}

/// Starts a server, and returns the token that stops it.
fn serve(w: &World, host: &Host) -> Result<CancellationToken, Error> {
    let stop = CancellationToken::new();
    let server =
        Server::builder().max_streams(200).drain_within(ms(2_000)).bind(host, "0.0.0.0:80")?;
    let serving = server.serve(Handler { w: w.clone(), host: host.name().to_owned() }, &stop);

    let w = w.clone();
    host.spawn(serving.map(move |drained| w.outcome("drained", 0, &drained))).detach();
    Ok(stop)
}

#[derive(Clone)]
struct Handler {
    w: World,
    host: String,
}

impl Handler {
    async fn respond(self, request: Request<()>) -> Result<Response<String>, Error> {
        let id = request.uri().path().trim_start_matches('/').parse()?;
        let response = Response::builder();
        let response = match self.w.call(&self.host, id).await {
            Ok(_) => response,
            Err(Fault::Outage) => response.status(StatusCode::SERVICE_UNAVAILABLE),
            Err(Fault::Permanent) => response.status(StatusCode::BAD_REQUEST),
            Err(Fault::Busy) => {
                response.status(StatusCode::TOO_MANY_REQUESTS).header("retry-after", 1)
            }
        };
        Ok(response.body(self.host)?)
    }
}

impl<B> Service<Request<B>> for Handler {
    type Response = Response<String>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Response<String>, Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        // A panic in a handler would end the simulation.
        let response = AssertUnwindSafe(self.clone().respond(request.map(drop))).catch_unwind();
        response.map(|caught| caught.map_err(|_| "panicked")?).boxed()
    }
}
