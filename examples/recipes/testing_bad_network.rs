// Tests a client against a server over a link that resets, goes silent or never connects. It needs
// `mtaio-sim` and `futures`.

use std::io;
use std::time::Duration;

use futures::{AsyncReadExt, AsyncWriteExt};
use mtaio::RuntimeExt;
use mtaio::time::timeout;
use mtaio_sim::net::{Link, Net};
use mtaio_sim::{Explore, Sim};

const LINK: Link =
    Link::new().latency(Duration::from_millis(2)).resets(0.1).half_open(0.1).hanging_connects(0.1);

#[test]
fn the_client_copes_with_a_bad_network() {
    Sim::explore(Explore::new(), |rt| async move {
        let net = Net::new(&rt);
        net.set_all_links(LINK);

        let server = net.host("server");
        let listener = server.listen(80).unwrap();
        let greeting = async move {
            while let Ok((mut connection, _)) = listener.accept().await {
                let _ = connection.write_all(b"hello").await;
            }
        };
        server.spawn(greeting).detach();

        let client = net.host("client");
        let reading = async {
            let mut text = String::new();
            client.connect("server:80").await?.read_to_string(&mut text).await?;
            Ok::<_, io::Error>(text)
        };
        // Without the timeout, some seeds deadlock.
        let _reply = timeout(&client, Duration::from_secs(1), reading).await;
    });
}
