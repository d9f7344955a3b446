//! A client that reaches its server through a proxy.

use futures::future::try_join;
use futures::io::copy;
use http::Request;
use mtaio::RuntimeExt;
use mtaio_sim::net::{Connection, Host};
use mtaio_test::callers::Callers;

use super::upstream::serve;
use crate::jobs::simulated::{call, net, sim, simulate};
use crate::support::{Fault, MINUTE, SECOND, Service};

recipe!("examples/recipes/hyper_connect_proxy.rs");

const PROXY: Service = Service("proxy");
const STOCK: Service = Service("stock");

async fn relay(proxy: Host, mut client: Connection) -> io::Result<()> {
    let expected = b"CONNECT stock:80 HTTP/1.1\r\nHost: stock:80\r\n\r\n";
    let mut head = vec![0; expected.len()];
    client.read_exact(&mut head).await?;
    assert_eq!(head, expected);
    if call(PROXY, 0).await.is_err() {
        return client.write_all(b"HTTP/1.1 502 Bad Gateway\r\n\r\n").await;
    }

    let server = proxy.connect("stock:80").await?;
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    try_join(copy(&client, &mut &server), copy(&server, &mut &client)).await.map(drop)
}

#[test]
fn a_proxy_that_fails_or_hangs_fails_the_request_until_it_recovers() {
    simulate(async || {
        serve(STOCK);
        let proxy = net().host("proxy");
        let listener = proxy.listen(3128)?;
        let _accepting = proxy.clone().spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                proxy.spawn(relay(proxy.clone(), client)).detach();
            }
        });

        let client = client(&net().host("shop"))?;
        let request = || Request::get("http://stock/").header("connection", "close");
        let get = || client.send(request().body(String::new()).unwrap());
        for (fault, cause) in [(Fault::Hang, "timed out"), (Fault::Fail, "status 502")].repeat(2) {
            PROXY.start_incident(fault);
            let error = anyhow::Error::from(get().await.unwrap_err());
            assert!(format!("{error:#}").contains(cause), "{error:#}");
            PROXY.recover();
            assert_eq!(get().await?.status(), 200);
        }

        // Callers leave while their tunnels hang, and later ones keep theirs alive.
        let callers = Callers { every: SECOND, leave_after: 2 * SECOND, during: MINUTE };
        let get =
            async |_| client.send(Request::get("http://stock/").body(String::new()).unwrap()).await;
        PROXY.start_incident(Fault::Hang);
        assert_eq!(callers.run(&sim(), get).await.arrived(..).served, 0);
        PROXY.recover();
        callers.run(&sim(), get).await.assert_served(..);
        Ok(())
    });
}
