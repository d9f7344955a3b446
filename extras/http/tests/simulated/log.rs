//! What the log tells, with the feature `tracing`.

use http::Request;
use http::request::Parts;
use mtaio_http::ClientLayer;
use mtaio_sim::Sim;
use mtaio_test::log::{Recorder, set_subscriber};
use tower::service_fn;

use crate::common::{Body, get};

#[test]
fn the_span_of_a_request_names_its_host_and_its_key() {
    let log = Recorder::all();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, |rt| async move {
        let http = service_fn(async |_: Request<Body>| {
            Ok::<_, std::io::Error>(http::Response::new(Body::default()))
        });
        let layer = ClientLayer::new(&rt).unwrap();
        layer.wrap(http).send(get()).await.unwrap();
        let keyed = layer.key_by(|_: &Parts| "customer 7".to_owned());
        keyed.wrap(http).send(get()).await.unwrap();
    });
    let spans = log.spans().into_iter().filter(|span| span.target == "mtaio::http");
    let fields: Vec<_> = spans.flat_map(|span| Vec::from_iter(span.pairs())).collect();
    assert_eq!(fields.join(" "), r#"host="a.test" host="a.test" key="customer 7""#);
}
