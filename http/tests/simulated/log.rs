//! What the log tells, with the feature `tracing`.

use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use http::Request;
use http::request::Parts;
use mtaio_http::ClientLayer;
use mtaio_sim::Sim;
use tower::service_fn;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use crate::common::{Body, get};
use crate::subscriber::set_subscriber;

/// The fields of the spans of requests.
#[derive(Clone, Default)]
struct Spans(Arc<Mutex<Vec<String>>>);

impl Subscriber for Spans {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        if span.metadata().target() == "mtaio::http" {
            span.record(&mut self.clone());
        }
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, _: &Event<'_>) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

impl Visit for Spans {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.lock().unwrap().push(format!("{field}={value:?}"));
    }
}

#[test]
fn the_span_of_a_request_names_its_host_and_its_key() {
    let spans = Spans::default();
    let _guard = set_subscriber(spans.clone());
    Sim::run(0, |rt| async move {
        let http = service_fn(async |_: Request<Body>| {
            Ok::<_, std::io::Error>(http::Response::new(Body::default()))
        });
        let layer = ClientLayer::new(&rt).unwrap();
        layer.wrap(http).send(get()).await.unwrap();
        let keyed = layer.key_by(|_: &Parts| "customer 7".to_owned());
        keyed.wrap(http).send(get()).await.unwrap();
    });
    let fields = spans.0.lock().unwrap().join(" ");
    assert_eq!(fields, r#"host="a.test" host="a.test" key="customer 7""#);
}
