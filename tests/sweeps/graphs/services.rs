//! Builds an instance of a service, from the page's code or from the defaults.

#![allow(dead_code, reason = "`main` binds a fixed port")]
#![allow(unused_qualifications, reason = "the stand-in for reqwest uses axum's `Body`")]

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use axum::response::IntoResponse;
use futures::future::{join_all, try_join_all};
use http::Method;
use mtaio::Instant;
use mtaio::limit::Rate;
use mtaio::policy::UnlessPermanent;
use mtaio_http::server::{LimitLayer, Rejection};
use mtaio_sim::net::Host;

use super::backend::{Database, Posts, Processor};
use super::graph::{Fault, Graph};
use super::network::{Network, reqwest};
use crate::support::SECOND;

recipe!("examples/recipes/call_graph_service.rs");

mod last_hop {
    use mtaio_sim::net::Host;

    use crate::graphs::backend::Database;

    recipe!("examples/recipes/call_graph_database.rs");

    pub(super) fn policy(host: &Host, limit: Duration) -> Policy<anyhow::Error> {
        database_policy(host, limit).unwrap()
    }

    pub(super) async fn handle(
        policy: &Policy<anyhow::Error>,
        database: &Database,
        host: &Host,
    ) -> Result<(), StatusCode> {
        policy.run(async |_| database.query(host).await).await.map_err(status)
    }

    #[test]
    fn invalid_input_locks_out_other_tenants_only_if_it_reaches_the_policy() {
        for is_inside_ok in [false, true] {
            mtaio_sim::Sim::run(0, async |rt| {
                let policy = database_policy(&rt, Duration::from_secs(3)).unwrap();
                for _ in 0..30 {
                    let invalid = async |_| match is_inside_ok {
                        true => Ok(StatusCode::BAD_REQUEST),
                        false => anyhow::bail!("invalid input syntax for type uuid"),
                    };
                    let _ = policy.run(invalid).await;
                }

                let neighbor = policy.run(async |_| Ok(())).await.map_err(status);
                let rejected = Err(StatusCode::SERVICE_UNAVAILABLE);
                assert_eq!(neighbor, if is_inside_ok { Ok(()) } else { rejected });
            });
        }
    }
}

mod gateway {
    recipe!("examples/recipes/call_graph_gateway.rs");

    pub(super) fn wrap(
        rt: &impl Runtime,
        router: Router,
        limit: Duration,
        rate: Rate,
        burst: u32,
    ) -> Result<Router, ConfigError> {
        expose(rt, router, limit, rate, burst)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Config {
    /// "Services that call services".
    Page,
    /// The page, but with 100 permits in each instance, whatever its traffic.
    PageWithoutSizing,
    /// A default `ClientLayer` for each service, `Policy::standard` for each database, and the same
    /// time limit at every hop. The servers keep the page's concurrency and rate limits, and the
    /// gateway ignores its callers' deadlines.
    Defaults,
    /// The defaults, with `trust_callers` even at the gateway.
    DefaultsTrustingCallers,
    /// The defaults, with `upstreams` and the same timeout per attempt at every hop.
    Upstreams { timeout: Duration },
}

/// The state that all instances of a graph share.
pub(super) struct World {
    pub(super) graph: Graph,
    pub(super) config: Config,
    pub(super) network: Network,
    pub(super) databases: Vec<Database>,
    pub(super) posts: Mutex<Posts>,
    /// When the graph has its fault.
    pub(super) period: Range<Instant>,
}

/// The dependency of one route of an instance.
#[derive(Clone)]
enum Next {
    Service(Upstream),
    /// A client with the defaults. It has a host if the service has only one.
    DefaultService(Client, Option<String>),
    Database(Policy<anyhow::Error>, Database),
}

struct Handler {
    world: Arc<World>,
    host: Host,
    processor: Arc<Processor>,
    next: Next,
    calls: u32,
}

impl World {
    /// Starts an instance of the service that handles `route` at `hop`.
    pub(super) fn start(
        self: &Arc<Self>,
        host: &Host,
        hop: usize,
        route: usize,
    ) -> anyhow::Result<()> {
        let graph = &self.graph;
        let is_served = |other: &usize| graph.service(hop, *other) == graph.service(hop, route);
        let routes = Vec::from_iter((0..graph.routes.len()).filter(is_served));
        let per_second = routes.iter().map(|route| self.instance_rate(hop, *route)).sum();
        let processor = Arc::new(Processor::new(graph, per_second));

        let mut router = Router::new();
        let mut shared_clients = BTreeMap::new();
        for route in routes {
            let handler = Handler {
                world: Arc::clone(self),
                host: host.clone(),
                processor: Arc::clone(&processor),
                next: self.next(host, hop, route, &mut shared_clients)?,
                calls: if hop + 1 == graph.last_hop() { graph.fan_out } else { 1 },
            };
            router = router.route(&format!("/{route}"), any(handle).with_state(Arc::new(handler)));
        }

        let per_second = if self.config == Config::PageWithoutSizing { 0.0 } else { per_second };
        router = protect(host, router, self.time_limit(hop), per_second)?;
        if hop == 0 {
            router = self.expose(host, router)?;
        }
        // Otherwise, axum builds the layers again for each request.
        self.network.serve(host, router.with_state(()));
        Ok(())
    }

    pub(super) fn time_limit(&self, hop: usize) -> Duration {
        if self.follows_page() {
            return self.graph.time_limit(hop);
        }
        self.graph.time_limit(0).max(5 * SECOND)
    }

    const fn follows_page(&self) -> bool {
        matches!(self.config, Config::Page | Config::PageWithoutSizing)
    }

    fn instance_rate(&self, hop: usize, route: usize) -> f64 {
        self.graph.route_rate(hop, route) / f64::from(self.graph.hops[hop].instances)
    }

    /// With the defaults, the routes that call the same service share a client.
    fn next(
        &self,
        host: &Host,
        hop: usize,
        route: usize,
        shared_clients: &mut BTreeMap<usize, Next>,
    ) -> anyhow::Result<Next> {
        let graph = &self.graph;
        if hop == graph.last_hop() {
            let policy = if self.follows_page() {
                last_hop::policy(host, self.time_limit(hop))
            } else {
                Policy::standard(host, UnlessPermanent)
            };
            return Ok(Next::Database(policy, self.databases[route].clone()));
        }

        let url = |instance| format!("http://{}", graph.host_name(hop + 1, route, instance));
        let urls = Vec::from_iter((0..graph.hops[hop + 1].instances).map(url));
        let urls = Vec::from_iter(urls.iter().map(String::as_str));
        if self.follows_page() {
            let upstream = Upstream::new(host, &self.network, &urls, self.time_limit(hop + 1))?;
            return Ok(Next::Service(upstream));
        }

        let client = self.default_client(host, &urls)?;
        Ok(shared_clients.entry(graph.service(hop + 1, route)).or_insert(client).clone())
    }

    /// Several instances get the settings of `upstreams`, except that they share the load.
    fn default_client(&self, host: &Host, urls: &[&str]) -> anyhow::Result<Next> {
        let mut settings = PolicySettings::default();
        if let Config::Upstreams { timeout } = self.config {
            settings.timeout = Some(timeout);
        }
        let layer = ClientLayer::with_settings(host, &settings)?;
        let layer = layer.unsent_if(reqwest::Error::is_connect);
        let http = SendDeadline::new(host).layer(Convert::new(self.network.clone()));
        if let Config::Upstreams { .. } = self.config {
            return Ok(Next::DefaultService(layer.upstreams(urls)?.wrap(http), None));
        }
        if let [url] = urls {
            return Ok(Next::DefaultService(layer.wrap(http), Some((*url).to_owned())));
        }

        let urls = urls.iter().map(|url| url.parse()).collect::<Result<Vec<BaseUrl>, _>>()?;
        let instances = Endpoints::least_busy(urls).build(host)?;
        Ok(Next::DefaultService(layer.upstream_endpoints(&instances).wrap(http), None))
    }

    /// Adds the gateway's layers. A tenant can save up two seconds of its limit.
    fn expose(&self, host: &Host, router: Router) -> anyhow::Result<Router> {
        let graph = &self.graph;
        let instances = f64::from(graph.hops[0].instances);
        let usual = f64::from(graph.per_second) / f64::from(graph.tenants);
        let per_second = if graph.limits_tenants { 2.0 * usual } else { 10_000.0 };
        let rate = Rate::hertz(per_second / instances)?;
        let burst = ((2.0 * per_second).max(20.0) / instances).ceil() as u32;

        if self.config != Config::DefaultsTrustingCallers {
            return Ok(gateway::wrap(host, router, self.time_limit(0), rate, burst)?);
        }
        let tenant = |request: &Parts| request.headers.get("x-tenant").cloned();
        Ok(router.layer(LimitLayer::rate(host, rate, burst, tenant)?))
    }
}

async fn handle(State(handler): State<Arc<Handler>>, head: Parts, body: Bytes) -> Response<Body> {
    handler.processor.work(&handler.host).await;
    if handler.calls == 1 {
        return handler.call(head, body).await;
    }

    let call = async |number: u32| {
        let body = [&body[..], &number.to_le_bytes()].concat();
        let response = handler.call(head.clone(), body.into()).await;
        if response.status().is_success() { Ok(()) } else { Err(response) }
    };
    let calls = (0..handler.calls).map(call);
    let result = if handler.world.graph.fails_fast {
        try_join_all(calls).await.map(drop)
    } else {
        join_all(calls).await.into_iter().collect()
    };
    result.into_response()
}

impl Handler {
    async fn call(&self, mut head: Parts, body: Bytes) -> Response<Body> {
        match &self.next {
            Next::Service(next) => forward(State(next.clone()), head, body).await.into_response(),
            Next::DefaultService(client, host) => {
                if let Some(host) = host {
                    head.uri = format!("{host}{}", head.uri.path()).parse().unwrap();
                }
                match client.send(Request::from_parts(head, body)).await {
                    Ok(response) => response,
                    Err(error) => Rejection::from(error.policy()).status.into_response(),
                }
            }
            Next::Database(_, _) if self.is_over_quota(&head) => {
                (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "1800")]).into_response()
            }
            Next::Database(policy, database) => {
                if head.method == Method::POST {
                    self.world.posts.lock().unwrap().record(&body);
                }
                last_hop::handle(policy, database, &self.host).await.into_response()
            }
        }
    }

    fn is_over_quota(&self, request: &Parts) -> bool {
        self.world.graph.fault == Fault::ExceededQuota
            && self.world.period.contains(&self.host.now())
            && request.headers["x-tenant"] == "0"
    }
}
