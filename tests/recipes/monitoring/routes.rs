//! The alerts of a server with a busy, healthy route, and a quiet one that gets slow or fails.

use std::cell::RefCell;
use std::io;
use std::time::Duration;

use axum::http::{Request, Response};
use mtaio::monitor::{Monitor, Registry, Rule};
use mtaio_http::server::MetricsLayer;
use mtaio_tokio::StrictTokio;
use tokio::time::{sleep, timeout};
use tower::{Layer, ServiceExt, service_fn};

use super::printed::{NOTHING, alerts, monitor};
use crate::support::{MINUTE, SECOND};

/// The status of a response, and how long it takes. A client gives up after 10 s.
type Reply = (u16, Duration);

const OK: Reply = (200, Duration::from_millis(50));
const SLOW: Reply = (200, Duration::from_secs(5));
const HANG: Reply = (200, Duration::MAX);
const FAIL: Reply = (503, Duration::ZERO);
/// Its client hedges or cancels, and leaves after 50 ms.
const CANCELLED: Reply = (200, Duration::from_millis(100));

const HEALTHY: [Reply; 7] = [CANCELLED, OK, OK, OK, OK, OK, OK];

thread_local! {
    static LAYER: RefCell<Option<MetricsLayer>> = const { RefCell::new(None) };
}

fn start(rules: impl IntoIterator<Item = Rule>) -> Monitor {
    let registry = Registry::new();
    let layer = MetricsLayer::new(&StrictTokio, &registry, |request| request.uri.path());
    LAYER.set(Some(layer.unwrap()));
    monitor(&registry, rules)
}

async fn handle(request: Request<Reply>) -> io::Result<Response<String>> {
    let (status, latency) = *request.body();
    sleep(latency).await;
    Ok(Response::builder().status(status).body(String::new()).unwrap())
}

/// Every 3 s, sends one request to `/pay`, whose `replies` repeat, and 15 to `/home`. Returns the
/// alerts of that time.
async fn traffic(time: Duration, replies: &[Reply]) -> Vec<String> {
    let service = LAYER.with_borrow(Clone::clone).unwrap().layer(service_fn(handle));
    for reply in replies.iter().cycle().take(time.as_secs() as usize / 3) {
        for (route, reply) in [("/home", OK); 15].into_iter().chain([("/pay", *reply)]) {
            let request = Request::get(route).body(reply).unwrap();
            let patience = if reply == CANCELLED { SECOND / 20 } else { 10 * SECOND };
            tokio::spawn(timeout(patience, service.clone().oneshot(request)));
        }
        sleep(3 * SECOND).await;
    }
    alerts()
}

/// Checks that each incident raises one alert for its route, unless it is over after 30 s.
async fn check(rule: &str, incidents: &[&[Reply]]) {
    let alert = |state: &str| [format!("[warning] {rule}{{route=\"/pay\"}} {state}")];
    sleep(SECOND).await;

    for replies in incidents {
        assert_eq!(traffic(30 * SECOND, replies).await, NOTHING, "{replies:?}");
        assert_eq!(traffic(3 * MINUTE, &HEALTHY).await, NOTHING, "{replies:?}");

        assert_eq!(traffic(3 * MINUTE, replies).await, alert("firing"), "{replies:?}");
        assert_eq!(traffic(3 * MINUTE, &HEALTHY).await, alert("resolved"), "{replies:?}");
    }
}

mod latency {
    use super::{HANG, OK, SLOW, check, start};

    recipe!("examples/recipes/monitor_latency.rs");

    #[tokio::test(start_paused = true)]
    async fn slow_responses_and_clients_that_give_up_raise_an_alert() {
        let _monitor = start([slow_requests()]);
        check("slow", &[&[SLOW], &[HANG], &[SLOW, OK, OK, OK, OK]]).await;
    }
}

mod errors {
    use super::{FAIL, HANG, OK, check, start};

    recipe!("examples/recipes/monitor_routes.rs");

    #[tokio::test(start_paused = true)]
    async fn a_failing_route_raises_an_alert_among_healthy_requests() {
        let _monitor = start(failing_routes());
        check("route_errors", &[&[FAIL, FAIL, FAIL, OK]]).await;
        check("route_dropped", &[&[HANG]]).await;
    }
}
