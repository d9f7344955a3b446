//! A request that is no longer polled holds up no other request, from the first connect onward.

use http::Version;
use mtaio_hyper::{Client, Server};
use mtaio_test::unpolled::Sweep;

use crate::common::{Running, fetch, hello, secs, simulate};

#[test]
fn requests_to_one_host() {
    simulate(2, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), hello());
        let host = net.host("client");
        let client = async || Client::new(&host);

        Sweep::new(&host, secs(1))
            .with("HTTP/1.1", client, async |it| fetch(it, Version::HTTP_11, "http://api/").await)
            .with("HTTP/2", client, async |it| fetch(it, Version::HTTP_2, "http://api/").await)
            .run()
            .await;
        Ok(())
    });
}
