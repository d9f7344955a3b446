//! The metrics of a client's responses, and the symptoms of a server's routes.

use std::collections::VecDeque;
use std::sync::Arc;

use http::Method;
use mtaio::RuntimeExt;
use mtaio::monitor::{Monitor, Page, Registry};
use mtaio::policy::Policy;
use mtaio::queue::Queue;
use mtaio::time::timeout;
use mtaio_http::ClientLayer;
use mtaio_http::server::MetricsLayer;
use mtaio_sim::Sim;
use tower::ServiceExt;
use tower_layer::Layer;

use crate::common::{Reply, Server, get, request, seconds};

/// The classes that have responses, each with its count.
fn responses(registry: &Registry) -> Vec<String> {
    let metrics = registry.gather();
    let samples = metrics.family("mtaio_client_responses_total").into_iter();
    let counts = samples.flat_map(|family| &family.samples).filter(|it| it.value.as_f64() > 0.0);
    counts.map(|it| format!("{} {}", it.labels.get("status").unwrap(), it.value.as_f64())).collect()
}

/// The part of the page's data that lists the symptoms.
fn symptoms(page: &Page) -> String {
    let data = page.json();
    let (_, list) = data.split_once(r#""symptoms":["#).unwrap();
    list.split_once(']').unwrap().0.to_owned()
}

#[test]
fn a_layer_counts_each_request_once_by_how_it_ended() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let layer = ClientLayer::new(&rt).unwrap();
        layer.watch(&registry, "api").unwrap();

        // The 503 is retried, and the retry succeeds.
        let retried = Server::new(&rt, &[503.into()]);
        layer.layer(retried).send(get()).await.unwrap();

        let statuses = [204, 302, 404, 401, 403, 429, 500].map(Reply::from);
        for (host, reply) in statuses.into_iter().chain([Reply::Breaks, Reply::Hangs]).enumerate() {
            let client = layer.layer(Server::new(&rt, &[reply]));
            let post = request(Method::POST, &format!("http://{host}.test/"));
            drop(rt.spawn(async move { client.send(post).await }).detach_on_drop());
        }
        let hanging = layer.layer(Server::new(&rt, &[Reply::Hangs]));
        let caller = rt.spawn(async move { hanging.send(get()).await });
        rt.sleep(seconds(1)).await;
        drop(caller);
        rt.sleep(seconds(60)).await;

        let expected =
            ["2xx 2", "3xx 1", "401 1", "403 1", "429 1", "4xx 1", "5xx 1", "dropped 1", "error 2"];
        assert_eq!(responses(&registry), expected);

        drop(layer);
        assert_eq!(registry.render(), "", "the registry should not keep the layer alive");
    });
}

#[test]
fn layers_without_other_metrics_can_share_a_name() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let layer = || ClientLayer::with_policy(&rt, |rt, _| Policy::builder(rt).build()).unwrap();
        let layers = [layer(), layer()];
        for layer in &layers {
            layer.watch(&registry, "api").unwrap();
        }
        assert!(Page::new(&rt, "shop", &registry).problems().is_empty());
    });
}

#[test]
fn tenants_that_come_and_go_can_all_be_watched() {
    const LIVE: usize = 150;

    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let mut tenants = VecDeque::new();
        let mut rejected = Vec::new();

        for number in 0..600 {
            let name = format!("tenant-{number}");
            let layer = ClientLayer::new(&rt).unwrap();
            rejected.extend(layer.watch(&registry, &name).err());

            let queue = Arc::new(Queue::<u32>::bounded(1).unwrap());
            let weak = Arc::downgrade(&queue);
            let stats = move || weak.upgrade().map(|queue| queue.stats());
            rejected.extend(registry.watch(&format!("queue-{}", number % (LIVE + 1)), stats).err());

            tenants.push_front((layer, queue));
            tenants.truncate(LIVE);
        }

        assert!(rejected.is_empty(), "{} were rejected: {}", rejected.len(), rejected[0]);
        let metrics = registry.gather();
        assert_eq!(metrics.family("mtaio_client_responses_total").unwrap().samples.len(), 9 * LIVE);
        assert!(Page::new(&rt, "shop", &registry).problems().is_empty());
    });
}

#[test]
fn a_failing_route_is_a_symptom_under_both_namings() {
    let fails = Some("keeps failing requests");
    let is_not_served = Some("has clients that give up or get a 429");
    let cases = [
        (404.into(), None),
        (500.into(), fails),
        (Reply::Breaks, fails),
        (429.into(), is_not_served),
        (Reply::Hangs, is_not_served),
    ];
    for (reply, expected) in cases {
        for is_opentelemetry in [false, true] {
            Sim::run(0, async |rt| {
                let registry = Registry::new();
                let layer = match is_opentelemetry {
                    false => MetricsLayer::new(&rt, &registry, |_| "/orders"),
                    true => MetricsLayer::opentelemetry(&rt, &registry, |_| "/orders"),
                };
                let layer = layer.unwrap();
                let monitor = Monitor::builder(&rt).registry(&registry).without_system();
                let monitor = monitor.start().unwrap();

                for _ in 0..50 {
                    let route = layer.layer(Server::new(&rt, std::slice::from_ref(&reply)));
                    let _ = timeout(&rt, seconds(1), route.oneshot(get())).await;
                    rt.sleep(seconds(5)).await;
                }

                let found = symptoms(&Page::new(&rt, "shop", &registry).monitor(&monitor));
                let count = usize::from(expected.is_some());
                assert_eq!(found.matches(r#"route":"/orders"}"#).count(), count, "{found}");
                assert!(found.contains(expected.unwrap_or_default()), "{reply:?}: {found}");
            });
        }
    }
}
