//! Services with a `MetricsLayer` or a `ClientLayer`.

use std::future::pending;
use std::io;
use std::time::Duration;

use anyhow::Result;
use http::request::Parts;
use http::{Request, Response};
use mtaio::policy::PolicySettings;
use mtaio::time::timeout;
use mtaio_http::ClientLayer;
use mtaio_http::server::MetricsLayer;
use tower::{Layer, ServiceExt, service_fn};

use super::service::{EVENT_START, Service, TICK};
use crate::support::{MINUTE, SECOND};

/// In place of a status: there is no response, and the caller leaves after `PATIENCE`.
pub(super) const HANG: u16 = 0;
const PATIENCE: Duration = Duration::from_secs(2);

/// In place of a host: the request matches no route.
pub(super) const NO_ROUTE: &str = "unknown";

/// Returns the host and the status of a request, given its number, or `None` to leave it out.
pub(super) type Plan = Box<dyn Fn(u32) -> Option<(&'static str, u16)> + Send>;

/// The metric names of a `MetricsLayer`.
#[derive(Clone, Copy)]
pub(super) enum Naming {
    Own,
    OpenTelemetry,
}

/// Every request gets `status` during the event.
fn during_event(service: &Service, status: u16) -> Plan {
    let service = service.clone();
    Box::new(move |_| Some(("users.example", if service.is_in_event() { status } else { 200 })))
}

fn request((host, status): (&str, u16)) -> Request<String> {
    Request::get(format!("http://{host}/{status}")).body(String::new()).unwrap()
}

async fn respond(request: Request<String>) -> io::Result<Response<String>> {
    match request.uri().path()[1..].parse().unwrap() {
        HANG => pending().await,
        status => Ok(Response::builder().status::<u16>(status).body(String::new()).unwrap()),
    }
}

fn route(request: &Parts) -> &str {
    if request.uri.host() == Some(NO_ROUTE) { "" } else { "/orders" }
}

pub(super) fn metrics(service: &Service, naming: Naming) -> Result<MetricsLayer> {
    Ok(match naming {
        Naming::Own => MetricsLayer::new(&service.rt, &service.registry, route)?,
        Naming::OpenTelemetry => {
            MetricsLayer::opentelemetry(&service.rt, &service.registry, route)?
        }
    })
}

pub(super) fn serve(service: &Service, naming: Naming, period: Duration, plan: Plan) -> Result<()> {
    let rt = service.rt.clone();
    let server = metrics(service, naming)?.layer(service_fn(respond));
    service.every(period, move |number| {
        let response = plan(number).map(|planned| server.clone().oneshot(request(planned)));
        let rt = rt.clone();
        async move { Some(timeout(&rt, PATIENCE, response?).await) }
    });
    Ok(())
}

pub(super) fn server(service: &Service, naming: Naming, status: u16) -> Result<()> {
    serve(service, naming, TICK, during_event(service, status))
}

pub(super) fn quiet_server_fails(service: &Service) -> Result<()> {
    serve(service, Naming::Own, MINUTE, during_event(service, 500))
}

pub(super) fn one_instance_of_six_fails(service: &Service) -> Result<()> {
    for label in ["b", "c", "d", "e", "f"] {
        server(&service.instance(label)?, Naming::Own, 200)?;
    }
    server(service, Naming::Own, 500)
}

/// The process restarts every two minutes of the event, and fails from its first request.
pub(super) fn server_fails_and_restarts(service: &Service) -> Result<()> {
    for restart in 1..15 {
        service.at(EVENT_START + restart * 2 * MINUTE, |service| {
            server(&service.instance("a").unwrap(), Naming::Own, 500).unwrap();
        });
    }
    server(service, Naming::Own, 500)
}

pub(super) fn route_fails_and_goes_quiet(service: &Service) -> Result<()> {
    let clock = service.clone();
    let plan = move |_| {
        let status = if clock.is_in_event() { 500 } else { 200 };
        (clock.elapsed() < EVENT_START + MINUTE).then_some(("shop", status))
    };
    serve(service, Naming::Own, TICK, Box::new(plan))
}

/// Three instances restart in turn, and each responds with 503 for its first 20 s.
pub(super) fn deploy(service: &Service) -> Result<()> {
    for (label, turn) in [("a", 0), ("b", 1), ("c", 2)] {
        server(&service.instance(label)?, Naming::Own, 200)?;
        service.at(EVENT_START + turn * 3 * MINUTE, move |service| {
            let plan = |number| Some(("shop", if number * TICK < 20 * SECOND { 503 } else { 200 }));
            serve(&service.instance(label).unwrap(), Naming::Own, TICK, Box::new(plan)).unwrap();
        });
    }
    Ok(())
}

fn send(
    service: &Service,
    settings: &PolicySettings,
    patience: Duration,
    plan: Plan,
) -> Result<()> {
    let rt = service.rt.clone();
    let layer = ClientLayer::with_settings(&rt, settings)?;
    layer.watch(&service.registry, "api")?;

    let client = layer.wrap(service_fn(respond));
    service.every(TICK, move |number| {
        let response = plan(number).map(|planned| client.clone().oneshot(request(planned)));
        let rt = rt.clone();
        async move { Some(timeout(&rt, patience, response?).await) }
    });
    Ok(())
}

pub(super) fn client(service: &Service, status: u16) -> Result<()> {
    let patience = if status == HANG { PATIENCE } else { MINUTE };
    send(service, &PolicySettings::default(), patience, during_event(service, status))
}

/// One customer's host in three is always down. As in the guide, the client doesn't retry.
pub(super) fn webhooks(service: &Service) -> Result<()> {
    let hosts = [("a.example", 200), ("b.example", 200), ("dead.example", 503)];
    let settings = PolicySettings { retry: None, ..PolicySettings::default() };
    send(service, &settings, MINUTE, Box::new(move |number| Some(hosts[number as usize % 3])))
}

/// Nearly every response is a 404.
pub(super) fn client_lookups(service: &Service) -> Result<()> {
    let plan = |number| Some(("users.example", if number % 100 == 0 { 200 } else { 404 }));
    send(service, &PolicySettings::default(), MINUTE, Box::new(plan))
}
