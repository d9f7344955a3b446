//! The rows about `IdempotencyLayer`. A client resends each payment while it runs, and again later.

use std::convert::Infallible;
use std::rc::Rc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use mtaio::cache::MemoryNode;
use mtaio_http::server::{IdempotencyKey, IdempotencyLayer};
use mtaio_test::ms;
use tower::util::BoxCloneSyncService;
use tower::{Layer, ServiceExt, service_fn};

use super::fleet::{Process, Release, SECOND, Sweep, service};
use super::journal::{Fault, Outcome};

type Body = Full<Bytes>;
/// The `user` function of a layer, or `None` if there is no such layer.
type User = Option<fn(&Parts) -> Option<String>>;
type Handler = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

const BY_NAME: User = Some(|_| Some("ada".to_owned()));
const BY_NAME_AND_PATH: User = Some(|request| Some(format!("ada {}", request.uri.path())));

#[derive(Clone, Copy)]
struct Api {
    outer: User,
    inner: User,
    configure: fn(IdempotencyLayer) -> IdempotencyLayer,
}

const OLD: Api = Api { outer: BY_NAME, inner: None, configure: |layer| layer };
const BOTH: Api = Api { inner: BY_NAME_AND_PATH, ..OLD };
const NEW: Api = Api { outer: None, ..BOTH };

impl Api {
    fn release(self, node: &MemoryNode) -> Release {
        let node = node.clone();
        Rc::new(move |process| {
            let payer = process.clone();
            let mut api = Handler::new(service_fn(move |request| pay(request, payer.clone())));
            for user in [self.inner, self.outer].into_iter().flatten() {
                let layer = IdempotencyLayer::new(&process.host, node.client(), user);
                let layer = layer.lease(2 * SECOND)?.keep_for(20 * SECOND).map(self.configure)?;

                // The clients read only the heads.
                let without_body = |response: Response<_>| response.map(|_| Body::default());
                api = Handler::new(layer.layer(api).map_response(without_body));
            }

            let process = process.clone();
            Ok(service(async move |number: u64| {
                process.expect(number, "pay");
                for payment in [0, 1, 7].into_iter().filter_map(|age| number.checked_sub(age)) {
                    let request = Request::post("/payments").header("idempotency-key", payment);
                    let response = api.clone().oneshot(request.body(Body::from("500 cents"))?);
                    let response: BoxFuture<'static, _> = Box::pin(response);
                    let client = process.clone();
                    process.spawn(Box::pin(async move {
                        let (head, _) = response.await?.into_parts();
                        if let Some(complaint) = complaint(&head) {
                            client.perform(payment, complaint).await;
                        }
                        Ok(())
                    }));
                }
                Ok(())
            }))
        })
    }
}

fn pay(
    request: Request<Body>,
    process: Process,
) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
    Box::pin(async move {
        let key: &IdempotencyKey = request.extensions().get().unwrap();
        process.perform_for(key.as_str().parse().unwrap(), "pay", ms(1_200)).await;
        Ok(Response::new(Body::from("paid")))
    })
}

/// Returns `None` for a success, and for a conflict that a retry can resolve.
fn complaint(response: &http::response::Parts) -> Option<&'static str> {
    let is_replayed = response.headers.contains_key("idempotent-replayed");
    match response.status {
        StatusCode::OK => None,
        StatusCode::CONFLICT => is_replayed.then_some("stored 409"),
        StatusCode::UNPROCESSABLE_ENTITY => Some("422"),
        _ => Some("another error"),
    }
}

/// Waits for one `keep_for` after each deploy.
fn deploy(releases: &[Api]) -> Outcome {
    Sweep::in_memory().run(async |fleet| {
        let node = MemoryNode::new(&fleet.sim, 1 << 20)?;
        fleet.start(&releases[0].release(&node)).await?;
        for api in &releases[1..] {
            fleet.roll_out(&api.release(&node)).await?;
            fleet.serve(20).await?;
        }
        Ok(())
    })
}

#[test]
fn another_user_function_needs_both_layers_for_one_keep_for() {
    deploy(&[OLD, BOTH, NEW]).assert_safe();
    deploy(&[OLD, Api { outer: BY_NAME_AND_PATH, inner: BY_NAME, ..OLD }, NEW]).assert_safe();

    deploy(&[OLD, NEW]).assert_has(Fault::Repeated, "pay");
}

#[test]
fn an_outer_layer_that_keeps_409_stores_the_conflicts_of_the_inner_one() {
    let configure = |layer: IdempotencyLayer| layer.keep_if(|status| !status.is_server_error());
    let storing_all = [OLD, BOTH, NEW].map(|api| Api { configure, ..api });
    deploy(&storing_all).assert_has(Fault::Unexpected, "stored 409");
}

#[test]
fn two_layers_with_the_same_user_reject_every_request() {
    deploy(&[OLD, Api { inner: BY_NAME, ..OLD }]).assert_has(Fault::Lost, "pay");
}

#[test]
fn another_fingerprint_rejects_the_retry_of_a_request_that_has_succeeded() {
    let configure =
        |layer: IdempotencyLayer| layer.fingerprint(|_, body| (None, body.to_ascii_uppercase()));
    let outcome = deploy(&[OLD, Api { configure, ..OLD }]);

    outcome.assert_has(Fault::Unexpected, "422");
    assert!(outcome.findings.iter().all(|finding| finding.effect == "422"));
}
