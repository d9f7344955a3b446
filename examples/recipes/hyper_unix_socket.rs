// A server and a client on a Unix socket. It needs `mtaio-hyper`, tokio's `net` feature and
// tokio-util's `compat` feature.
//
// The socket's file remains after the server exits, and makes the next `bind` fail. Remove the file
// before you bind.
//
// Some gRPC clients send the socket's path as the request's authority, which is its host name. The
// server rejects that with `PROTOCOL_ERROR`, as tonic does. Set the authority of such a client to
// `localhost`.

#[cfg(unix)]
mod unix {
    use mtaio::{Accept, Network};
    use mtaio_hyper::{Client, Server};
    use std::io;
    use std::net::SocketAddr;
    use tokio::net::{UnixListener, UnixStream};
    use tokio_util::compat::{Compat, TokioAsyncReadCompatExt};

    const PATH: &str = "/run/stock.sock";

    struct Unix(UnixListener);

    impl Accept for Unix {
        type Stream = Compat<UnixStream>;

        async fn accept(&self) -> io::Result<(Self::Stream, SocketAddr)> {
            let (stream, _) = self.0.accept().await?;
            Ok((stream.compat(), self.local_addr()?))
        }

        // A placeholder: Unix sockets have no IP address.
        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], 0).into())
        }
    }

    fn server(rt: &impl Network) -> anyhow::Result<Server> {
        Ok(Server::builder().listen(rt, Unix(UnixListener::bind(PATH)?))?)
    }

    /// Requests still need a host, such as `http://stock/items/7`.
    fn client(rt: &impl Network) -> anyhow::Result<Client> {
        let connect = |_host, _port| async { Ok(UnixStream::connect(PATH).await?.compat()) };
        Ok(Client::builder().connector(connect).build(rt)?)
    }
}
