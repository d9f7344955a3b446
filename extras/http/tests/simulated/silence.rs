//! A host that hangs for longer than its callers wait.

use std::time::Duration;

use http::{Request, Response};
use mtaio::policy::Policy;
use mtaio_http::ClientLayer;
use mtaio_sim::Sim;
use mtaio_test::callers::{Callers, Dependency, Tally, Visits};
use tower::service_fn;

use crate::common::{Body, Server, get, ms, seconds, with};

const LIMIT: Duration = seconds(10);
const HANG: Duration = seconds(300);
const URLS: [&str; 2] = ["http://a.test", "http://b.test"];

/// Sends requests for six minutes, while `a.test` hangs for five. Also returns how many it got.
async fn hang(rt: &Sim, layer: &ClientLayer, every: Duration) -> (Visits, usize) {
    let host = Dependency::new(rt, ms(50), Duration::ZERO..HANG);
    let first = host.clone();
    let client = layer.wrap(service_fn(move |request: Request<Body>| {
        let call = first.call();
        async move {
            if request.uri().host() == Some("a.test") {
                call.await?;
            }
            std::io::Result::Ok(Response::new(Body::default()))
        }
    }));

    let callers = Callers { every, leave_after: seconds(2), during: seconds(360) };
    (callers.run(rt, async |_| client.send(get()).await).await, host.calls())
}

#[test]
fn max_silence_opens_a_hosts_breaker_until_its_hang_ends() {
    Sim::run(0, |rt| async move {
        let layer = ClientLayer::new(&rt).unwrap();
        let (visits, _) = hang(&rt, &layer, seconds(1)).await;
        assert_eq!(visits.arrived(..HANG), Tally { served: 0, failed: 0, left: 300 });

        // It reaches a host that is already in use, and outlasts a reload.
        let clone = layer.clone().max_silence(LIMIT).unwrap();
        with(clone, |settings| settings.timeout = Some(seconds(8)));
        let (visits, _) = hang(&rt, &layer, ms(200)).await;
        let tally = visits.arrived(..HANG);
        assert!(tally.left * 100 <= tally.total() * 15, "{tally:?}");
        visits.assert_served(HANG + seconds(8)..);
    });
}

#[test]
fn max_silence_reaches_upstreams_whichever_is_set_first() {
    Sim::run(0, |rt| async move {
        let new = || ClientLayer::new(&rt).unwrap();
        for layer in [
            new().upstreams(URLS).unwrap(),
            new().max_silence(LIMIT).unwrap().upstreams(URLS).unwrap(),
            new().upstreams(URLS).unwrap().max_silence(LIMIT).unwrap(),
        ] {
            let (visits, calls) = hang(&rt, &layer, seconds(1)).await;
            let tally = visits.arrived(..HANG);
            assert!(tally.served >= 270 && tally.failed == 0, "{tally:?}");
            assert!(calls > tally.left, "requests should return to the first host");
            visits.assert_served(HANG..);
        }

        for layer in [
            new().max_silence(2 * HANG).unwrap().upstreams(URLS).unwrap(),
            new().upstreams(URLS).unwrap().max_silence(2 * HANG).unwrap(),
        ] {
            let (visits, _) = hang(&rt, &layer, seconds(1)).await;
            assert_eq!(visits.arrived(..HANG).served, 0, "the limit should replace the default");
        }
    });
}

#[test]
fn an_invalid_max_silence_is_rejected() {
    Sim::run(0, |rt| async move {
        let layer = ClientLayer::new(&rt).unwrap();
        let error = layer.clone().max_silence(Duration::ZERO).unwrap_err();
        assert_eq!((error.field(), error.value()), ("max_silence", "0ns"));
        layer.wrap(Server::new(&rt, &[])).send(get()).await.unwrap();

        let custom = ClientLayer::with_policy(&rt, |rt, _| Policy::builder(rt).build()).unwrap();
        assert_eq!(custom.max_silence(LIMIT).unwrap_err().value(), "a policy with other stages");
    });
}
