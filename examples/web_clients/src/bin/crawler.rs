//! A crawler on smol: it fetches every page of a site, and prints those that fail. Use it only on
//! your own sites, since it ignores `robots.txt`.
//!
//! ```text
//! cargo run -p web-clients --bin crawler -- http://127.0.0.1:8000/
//! ```
//!
//! It fetches at most 8 pages concurrently and 20 per second. Ctrl-C stops it; the results so far
//! have already been printed.

use std::collections::HashSet;
use std::pin::pin;
use std::{env, io};

use fetcher::{AnyError, Fetcher};
use http_body_util::Empty;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::handshake;
use hyper::{Request, Response, Uri};
use mtaio::StreamExt as _;
use mtaio::limit::Rate;
use mtaio::policy::PolicySettings;
use mtaio::queue::Queue;
use mtaio_smol::{Smol, shutdown_signal};
use smol::net::TcpStream;
use smol::stream::{StreamExt, stop_after_future};
use smol_hyper::rt::FuturesIo;
use tower::service_fn;

/// A site can have infinitely many pages, such as a calendar.
const MOST_PAGES: usize = 10_000;

fn main() -> Result<(), AnyError> {
    smol::block_on(async {
        let start = env::args().nth(1).ok_or("usage: crawler URL")?;
        // A password would be printed with each page.
        if start.contains('@') {
            return Err(
                "this crawler can't log in: remove the credentials, or write @ as %40".into()
            );
        }
        let start: Uri = start.parse()?;
        if start.scheme_str() != Some("http") {
            return Err("the URL has to begin with http://, as this crawler has no TLS".into());
        }
        let (rt, settings) = (Smol::global(), PolicySettings::default());
        let fetcher = Fetcher::new(&rt, service_fn(send), Rate::per_second(20)?, &settings)?;

        let mut known = HashSet::from([start.clone()]);
        let next = Queue::unbounded(); // It holds known pages only.
        next.put(start).await?;
        let pages = next.stream().map_async(8, async |url| (fetcher.get(&url).await, url))?;
        let mut pages = pin!(stop_after_future(pages.unordered(), shutdown_signal()?));
        let mut read = 0;
        while read < known.len() {
            let Some(page) = pages.next().await else { break }; // Ctrl-C.
            let (page, url) = page?;
            read += 1;
            match page {
                Ok(Some(page)) => {
                    for link in links(&url, &page) {
                        if known.len() < MOST_PAGES && known.insert(link.clone()) {
                            next.put(link).await?;
                        }
                    }
                    println!("{read} of {} pages: {url}", known.len());
                }
                Ok(None) => println!("{read} of {} pages: {url} is missing", known.len()),
                Err(error) => {
                    let error = mtaio::with_causes(&*error);
                    println!("{read} of {} pages: {url} failed: {error}", known.len());
                }
            }
        }
        Ok(())
    })
}

/// Sends a request on a new connection.
async fn send(request: Request<Bytes>) -> io::Result<Response<Incoming>> {
    let uri = request.uri();
    let address = format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(80));
    let connection = FuturesIo::new(TcpStream::connect(&address).await?);
    let (mut sender, connection) = handshake(connection).await.map_err(io::Error::other)?;
    smol::spawn(connection).detach(); // It ends with the response.
    // A server expects only the path, with the host in a header.
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let request = Request::get(path).header("host", address).body(Empty::<Bytes>::new());
    let response = sender.send_request(request.map_err(io::Error::other)?).await;
    response.map_err(io::Error::other)
}

/// The links to pages on the same site.
fn links<'a>(from: &'a Uri, page: &'a str) -> impl Iterator<Item = Uri> + 'a {
    let paths = page.split("href=\"/").skip(1).filter_map(|rest| rest.split(['"', '#']).next());
    // A link that starts with two slashes points to another site.
    paths.filter(|path| !path.starts_with('/')).filter_map(|path| {
        let site = Uri::builder().scheme(from.scheme_str()?).authority(from.authority()?.as_str());
        site.path_and_query(format!("/{path}")).build().ok()
    })
}
