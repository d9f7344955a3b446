//! A deploy behind a load balancer that routes connections, with clients that keep theirs alive.

use axum::routing::post;
use futures::FutureExt;
use futures::future::{join, join_all};
use http::{Request, Version};
use mtaio::{Network, Task};
use mtaio_hyper::{Client, DrainTimeout};
use mtaio_sim::net::Link;

use crate::jobs::simulated::{call, net, sim, simulate, sleep};
use crate::support::{Fault, SECOND, Service};

recipe!("examples/recipes/hyper_drain.rs");

const DATABASE: Service = Service("database");

#[derive(Clone, Copy)]
enum Program {
    Recipe,
    /// Waits for the balancer, but doesn't end keep-alive in the meantime.
    DelayOnly,
}

fn start(name: &str, program: Program, stop: &CancellationToken) -> Task<anyhow::Result<()>> {
    let host = net().host(name);
    let server = Server::bind(&host, "0.0.0.0:80").unwrap();
    let upgrade = async || (StatusCode::SWITCHING_PROTOCOLS, [("connection", "upgrade")]);
    let router = Router::new()
        .route("/orders", post(async || call(DATABASE, 0).await.unwrap()))
        .route("/socket", get(upgrade));

    let stop = stop.clone();
    sim().spawn(async move {
        match program {
            Program::Recipe => serve(&host, server, router, &stop).await,
            Program::DelayOnly => {
                let close = CancellationToken::new();
                close.cancel_on(&host, stop.cancelled().then(|()| sleep(DELAY)));
                Ok(server.serve(router, &close).await?)
            }
        }
    })
}

/// Returns how many clients lose a request. Each one pauses for `gap` after a response.
async fn deploy(program: Program, version: Version, gap: Duration) -> anyhow::Result<usize> {
    net().set_all_links(Link::new().latency(SECOND / 10));
    let signal_at = sim().now() + 5 * SECOND;
    let stop = CancellationToken::new();
    stop.cancel_on(&sim(), sim().sleep_until(signal_at));
    let old = start("old", program, &stop);
    let _new = start("new", program, &CancellationToken::new());

    let balancer = move |_, port| async move {
        let name = if sim().now() < signal_at + 2 * SECOND { "old" } else { "new" };
        let host = net().host("client");
        host.dial(name, port).await
    };
    let clients = (0..20).map(async |number| {
        let client = Client::builder().connector(balancer).build(&net().host("client"))?;
        sleep(SECOND / 8 * number).await;
        while sim().now() < signal_at + DELAY + 3 * SECOND {
            let request = Request::post("http://shop/orders").version(version);
            assert_eq!(client.send(request.body(String::new())?).await?.status(), 200);
            sleep(gap).await;
        }
        anyhow::Ok(())
    });

    let (results, drained) = join(join_all(clients), old).await;
    drained??;
    Ok(results.iter().filter(|result| result.is_err()).count())
}

#[test]
fn no_keep_alive_client_loses_a_request() {
    for gap in [SECOND / 4, SECOND, 2 * SECOND] {
        simulate(async || {
            assert_eq!(deploy(Program::Recipe, Version::HTTP_11, gap).await?, 0, "{gap:?}");
            Ok(())
        });
    }
}

#[test]
fn the_header_does_not_disturb_http2() {
    simulate(async || {
        assert_eq!(deploy(Program::Recipe, Version::HTTP_2, 2 * SECOND).await?, 0);
        Ok(())
    });
}

#[test]
fn without_the_header_only_clients_that_pause_for_a_second_lose_requests() {
    for (gap, loses) in [(Duration::ZERO, false), (SECOND / 2, false), (2 * SECOND, true)] {
        simulate(async || {
            let lost = deploy(Program::DelayOnly, Version::HTTP_11, gap).await?;
            assert_eq!(lost > 0, loses, "{lost} lost at {gap:?}");
            Ok(())
        });
    }
}

#[test]
fn during_the_delay_readiness_fails_and_upgrades_keep_their_header() {
    simulate(async || {
        let stop = CancellationToken::new();
        let server = start("shop", Program::Recipe, &stop);
        let client = Client::new(&net().host("client"));
        let send = |url| client.send(Request::get(url).body(String::new()).unwrap());
        assert_eq!(send("http://shop/ready").await?.status(), 200);

        stop.cancel();
        assert_eq!(send("http://shop/ready").await?.status(), 503);
        assert_eq!(send("http://shop/socket").await?.headers()["connection"], "upgrade");
        server.await?
    });
}

#[test]
fn a_request_that_hangs_fails_the_shutdown() {
    simulate(async || {
        DATABASE.start_incident(Fault::Hang);
        let stop = CancellationToken::new();
        let server = start("shop", Program::Recipe, &stop);
        let request = Request::post("http://shop/orders").body(String::new())?;
        let _response = sim().spawn(Client::new(&net().host("client")).send(request));

        stop.cancel();
        assert!(server.await?.unwrap_err().is::<DrainTimeout>());
        Ok(())
    });
}
