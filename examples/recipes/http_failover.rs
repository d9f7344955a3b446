// An HTTP client that fails over between two hosts. It needs `bytes`, `http`, `mtaio-http` and
// `reqwest`.
//
// A request with a streaming body can't fail over, so collect the body first.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use mtaio::Runtime;
use mtaio_http::{ClientLayer, ClientService, Convert};

type Client = ClientService<Convert<reqwest::Client, reqwest::Request, reqwest::Body>>;

/// Call this once: the client and its clones remember which hosts are down.
fn client(rt: &impl Runtime) -> Result<Client, Box<dyn Error + Send + Sync>> {
    // After a redirect, a `POST` that has been processed could look unsent.
    let http = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none());
    // Pass your own `Endpoints` to `upstream_endpoints` instead in two cases:
    // - A host stays the last choice until it serves a request, for up to 60 s, so the other hosts
    //   can get its load. If they can't take that, set a short `max_pause`.
    // - A host is ejected if its callers keep leaving for 10 s without a response. For long polls,
    //   set `max_silence(None)`.
    let layer = ClientLayer::new(rt)?
        .upstreams(["https://eu.example/v1", "https://us.example/v1"])?
        .unsent_if(reqwest::Error::is_connect); // Not needed with `mtaio-hyper`.
    // Connecting to one host could use up the whole attempt, so keep the connect timeout below the
    // attempt's timeout.
    Ok(layer.wrap(Convert::new(http.connect_timeout(Duration::from_secs(8)).build()?)))
}

async fn user(client: &Client) -> Result<u16, Box<dyn Error + Send + Sync>> {
    let response = client.send(Request::get("/users/1").body(Bytes::new())?).await?;
    Ok(response.status().as_u16())
}
