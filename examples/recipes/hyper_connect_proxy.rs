// A connector that asks an HTTP proxy to open a tunnel to the request's host. It needs
// `mtaio-hyper` and the `io` feature of `futures-util`.

use std::io;

use futures_util::{AsyncReadExt, AsyncWriteExt};
use mtaio::Network;
use mtaio_hyper::Client;

async fn tunnel<N: Network>(rt: N, host: String, port: u16) -> io::Result<N::Stream> {
    let target =
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let mut stream = rt.dial("proxy", 3128).await?;
    stream
        .write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n").as_bytes())
        .await?;

    // Read one byte at a time: what follows the headers belongs to the tunnel.
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() == 8192 {
            return Err(io::Error::other("the proxy's response is too long"));
        }
        stream.read_exact(&mut byte).await?;
        head.extend(byte);
    }
    match String::from_utf8_lossy(&head).split_whitespace().nth(1).unwrap_or_default() {
        "200" => Ok(stream),
        status => Err(io::Error::other(format!("the proxy responded with status {status}"))),
    }
}

fn client(rt: &impl Network) -> anyhow::Result<Client> {
    let network = rt.clone();
    Ok(Client::builder()
        .connector(move |host, port| tunnel(network.clone(), host, port))
        .build(rt)?)
}
