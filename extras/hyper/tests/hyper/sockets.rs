//! How connections are opened: the adapters' connects, and the connector and listener hooks.

use std::future::pending;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use futures_util::AsyncWriteExt;
use futures_util::future::join;
use futures_util::io::copy;
use http::Version;
use mtaio::{Accept, Network, Runtime, RuntimeExt, with_causes};
use mtaio_hyper::{Client, Server};
use mtaio_runtime::__private::connect_staggered;
use mtaio_sim::Sim;
use parking_lot::Mutex;
use socket2::SockRef;

use crate::common::*;
use crate::tls::Identity;

/// Connects to mock addresses, whose port is their behavior: 0 is silent, 1 refuses, 2 is unreachable, and any other
/// connects after that many milliseconds. Returns when each attempt started, and the result.
fn staggered(addresses: &[&str]) -> (Vec<String>, Result<String, ErrorKind>) {
    Sim::run(0, async |rt: Sim| {
        let (start, attempts) = (rt.now(), Mutex::new(Vec::new()));
        let connect = async |address: SocketAddr| {
            attempts.lock().push(format!("{address} at {}", (rt.now() - start).as_millis()));
            match address.port() {
                0 => pending().await,
                1 => Err(ErrorKind::ConnectionRefused.into()),
                2 => Err(ErrorKind::NetworkUnreachable.into()),
                delay => {
                    rt.sleep(millis(delay.into())).await;
                    Ok(address.to_string())
                }
            }
        };
        let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
        let result = connect_staggered(&rt, addresses, connect).await;
        (attempts.into_inner(), result.map_err(|error: io::Error| error.kind()))
    })
}

#[test]
fn a_silent_address_delays_the_next_one_by_250_ms() {
    let (attempts, result) = staggered(&["[::1]:0", "[::2]:0", "127.0.0.1:10"]);
    assert_eq!(attempts, ["[::1]:0 at 0", "127.0.0.1:10 at 250"]);
    assert_eq!(result.unwrap(), "127.0.0.1:10");
}

#[test]
fn a_slow_address_can_still_win_and_a_failure_starts_the_next_attempt() {
    let (attempts, result) = staggered(&["127.0.0.1:900", "[::1]:2", "[::2]:0", "[::3]:0"]);
    assert_eq!(
        attempts,
        ["127.0.0.1:900 at 0", "[::1]:2 at 250", "[::2]:0 at 250", "[::3]:0 at 500"]
    );
    assert_eq!(result.unwrap(), "127.0.0.1:900");
}

#[test]
fn a_refusal_is_reported_rather_than_an_unreachable_network() {
    assert_eq!(staggered(&["127.0.0.1:1", "[::1]:2"]).1, Err(ErrorKind::ConnectionRefused));
    assert_eq!(staggered(&["[::1]:2"]).1, Err(ErrorKind::NetworkUnreachable));
    assert_eq!(staggered(&[]).1, Err(ErrorKind::InvalidInput));
}

async fn check_keepalive<N: Network>(
    rt: N,
    socket: fn(&N::Stream) -> SockRef<'_>,
) -> io::Result<()> {
    let listener = rt.bind(([127, 0, 0, 1], 0).into())?;
    let dialed = rt.dial("localhost", listener.local_addr()?.port()).await?;
    for stream in [dialed, listener.accept().await?.0] {
        assert!(socket(&stream).keepalive()?);
        #[cfg(target_os = "linux")]
        assert_eq!(socket(&stream).tcp_keepalive_time()?, secs(30));
    }
    Ok(())
}

#[test]
fn both_ends_of_a_connection_have_tcp_keepalive() -> anyhow::Result<()> {
    mtaio_tokio::block_on(async |rt| check_keepalive(rt, |stream| stream.get_ref().into()).await)??;
    mtaio_smol::block_on(async |rt| check_keepalive(rt, |stream| stream.get_ref().into()).await)??;
    Ok(())
}

#[test]
fn https_goes_through_a_connect_proxy() {
    simulate(3, async |net| {
        let identity = Identity::new("api");
        let _api =
            Running::simulated(&net, "api", Server::builder().tls(identity.server()), hello());
        let (proxy, host) = (net.host("proxy"), net.host("client"));
        let (listener, rt) = (proxy.listen(3128)?, proxy.clone());
        let _proxy = proxy.spawn(async move {
            let (mut inner, _) = Accept::accept(&listener).await?;
            assert_eq!(read_until(&mut inner, "\r\n\r\n").await, "CONNECT api:80 HTTP/1.1\r\n\r\n");
            let outer = rt.dial("api", 80).await?;
            inner.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
            join(copy(&inner, &mut &outer), copy(&outer, &mut &inner)).await.0
        });
        let rt = host.clone();
        let tunnel = move |host, port| {
            let rt = rt.clone();
            async move {
                let mut stream = rt.dial("proxy", 3128).await?;
                stream
                    .write_all(format!("CONNECT {host}:{port} HTTP/1.1\r\n\r\n").as_bytes())
                    .await?;
                read_until(&mut stream, "\r\n\r\n").await;
                Ok(stream)
            }
        };
        let client = Client::builder().connector(tunnel).tls(identity.trusted()).build(&host)?;
        let peer = fetch(&client, Version::HTTP_11, "https://api:80/peer").await?;
        assert_eq!(peer.parse::<SocketAddr>()?.ip(), proxy.ip());
        Ok(())
    });
}

#[test]
fn a_connector_is_subject_to_the_connect_timeout() {
    simulate(1, async |net| {
        let hanging = |_, _| pending::<io::Result<mtaio::DynStream>>();
        let builder = Client::builder().connector(hanging).connect_timeout(secs(3));
        let call =
            builder.build(&net.host("client"))?.send(request(Version::HTTP_11, "http://api/"));
        let error = call.await.unwrap_err();
        assert!(error.is_connect() && with_causes(&error).ends_with("timed out after 3s"));
        Ok(())
    });
}

#[cfg(unix)]
mod unix {
    use tokio::net::{UnixListener, UnixStream};
    use tokio_util::compat::{Compat, TokioAsyncReadCompatExt};

    use super::*;

    struct Unix(UnixListener);

    impl Accept for Unix {
        type Stream = Compat<UnixStream>;

        async fn accept(&self) -> io::Result<(Self::Stream, SocketAddr)> {
            Ok((self.0.accept().await?.0.compat(), self.local_addr()?))
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], 0).into())
        }
    }

    #[test]
    fn both_protocols_work_over_a_unix_socket() -> anyhow::Result<()> {
        mtaio_tokio::block_on(async |rt| {
            let path = std::env::temp_dir().join(format!("mtaio-hyper-{:x}", rt.entropy()));
            let builder = Server::builder().header_timeout(secs(600)).drain_within(secs(600));
            let api = Running::start(
                &rt,
                builder.listen(&rt, Unix(UnixListener::bind(&path)?))?,
                hello(),
            );
            let socket = path.clone();
            let connect = move |_, _| {
                let socket = socket.clone();
                async move { Ok(UnixStream::connect(socket).await?.compat()) }
            };
            let client =
                Client::builder().connector(connect).connect_timeout(secs(600)).build(&rt)?;
            for version in VERSIONS {
                assert_eq!(fetch(&client, version, "http://api/peer").await?, "127.0.0.1:0");
            }
            drop(client);
            std::fs::remove_file(path)?;
            Ok(api.shut_down().await?)
        })?
    }
}
