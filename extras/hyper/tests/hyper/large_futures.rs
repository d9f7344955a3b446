//! A 32 KiB future runs on a 1 MiB stack as a handler, in a body, or as a connector.
//!
//! These run in the simulator, whose network works in virtual time. The server and the client box
//! their tasks before any adapter sees them.

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::stream;
use http::{Request, Response, Version};
use http_body::{Body, Frame};
use http_body_util::{BodyExt, StreamBody};
use mtaio::{CancellationToken, Network, RuntimeExt};
use mtaio_http::ClientLayer;
use mtaio_hyper::{Client, RequestBody, Server};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_test::LONG;
use mtaio_test::stack::{assert_fits, large, runs};
use tower::service_fn;

/// Serves `handler` at `http://api` while `client` runs for each version of HTTP.
fn with_server<F, B>(handler: fn(Request<RequestBody>) -> F, client: impl AsyncFn(&Net, Version))
where
    F: Future<Output = Result<Response<B>, Infallible>> + Send + 'static,
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    Sim::run(0, async |rt| {
        let net = Net::new(&rt);
        let host = net.host("api");
        let stop = CancellationToken::new();
        let server = Server::bind(&host, "0.0.0.0:80").unwrap();
        let server = host.spawn(server.serve(service_fn(handler), &stop));

        for version in [Version::HTTP_11, Version::HTTP_2] {
            client(&net, version).await;
        }
        assert_eq!(runs(), 2);

        stop.cancel();
        server.await.unwrap().unwrap();
    });
}

fn request<B>(version: Version, body: B) -> Request<B> {
    Request::post("http://api/").version(version).body(body).unwrap()
}

fn large_body() -> impl Body<Data = Bytes, Error = Infallible> {
    StreamBody::new(stream::once(large(Ok(Frame::data("hello".into())))))
}

async fn echo(request: Request<RequestBody>) -> Result<Response<String>, Infallible> {
    let body = request.collect().await.unwrap().to_bytes();
    Ok(Response::new(String::from_utf8(body.into()).unwrap()))
}

async fn expect_hello(net: &Net, version: Version) {
    let client = Client::new(&net.host("shop"));
    let response = client.send(request(version, String::new())).await.unwrap();
    assert_eq!(response.collect().await.unwrap().to_bytes(), "hello");
}

#[test]
fn a_handler_fits_on_a_small_stack() {
    assert_fits(|| with_server(|_| large(Ok(Response::new("hello".to_owned()))), expect_hello));
}

#[test]
fn a_streamed_response_fits_on_a_small_stack() {
    assert_fits(|| with_server(|_| async { Ok(Response::new(large_body())) }, expect_hello));
}

#[test]
fn a_streamed_request_fits_on_a_small_stack() {
    assert_fits(|| {
        with_server(echo, async |net, version| {
            let client = Client::new(&net.host("shop"));
            let response = client.send(request(version, large_body())).await.unwrap();
            assert_eq!(response.collect().await.unwrap().to_bytes(), "hello");
        });
    });
}

#[test]
fn a_streamed_request_under_a_policy_fits_on_a_small_stack() {
    assert_fits(|| {
        with_server(echo, async |net, version| {
            let host = net.host("shop");
            let layer = ClientLayer::new(&host).unwrap().streaming().cover_bodies(LONG).unwrap();
            let client = layer.wrap(Client::new(&host));
            let response =
                client.send(request(version, large_body().boxed_unsync())).await.unwrap();
            assert_eq!(response.collect().await.unwrap().to_bytes(), "hello");
        });
    });
}

#[test]
fn a_connector_fits_on_a_small_stack() {
    assert_fits(|| {
        with_server(echo, async |net, version| {
            let host = net.host("shop");
            let network = host.clone();
            let connect = move |name: String, port| {
                let network = network.clone();
                async move { network.dial(&large(name).await, port).await }
            };
            let client = Client::builder().connector(connect).build(&host).unwrap();
            client.send(request(version, String::new())).await.unwrap();
        });
    });
}
