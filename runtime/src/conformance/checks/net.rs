//! Checks of [`Network`]. All sockets are on the loopback interface.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use futures_io::{AsyncRead, AsyncWrite};

use crate::conformance::Host;
use crate::conformance::check::{Outcome, Reason, checks, ensure};
use crate::conformance::helpers::{
    Foreign, Gate, LONG, Wakes, block_on, lock, ms, poll_once, poll_with,
};
use crate::{Accept, Network, Runtime, RuntimeExt};

checks! {
    "net" for Network;
    round_trip: "data is sent in both directions without a flush";
    names: "`dial` resolves host names";
    free_port: "binding to port 0 chooses a free port, and `local_addr` returns it";
    port_in_use: "binding to a port that is taken fails with `AddrInUse`";
    peer_address: "`accept` returns the client's address";
    accept_is_cancel_safe: "dropping the future of `accept` loses no connection";
    concurrent_accepts: "several tasks can wait in `accept`, and each gets a connection";
    dropped_listener: "dropping a listener closes its port and leaves accepted connections open";
    large_transfer: "data that exceeds the buffers arrives complete and in order";
    vectored_writes: "a vectored write sends exactly the bytes that it reports";
    backpressure: "a write waits while the peer does not read";
    full_duplex: "a task can write while another one waits to read";
    half_close: "after a close, the peer reads the end of the stream and can still reply";
    dropped_stream: "after a stream is dropped, the peer reads the remaining data and the end of the stream";
    write_errors: "writing to a peer that is gone eventually fails";
    no_delay: "a small write is sent without waiting for the acknowledgement of the previous one";
    reads_yield: "a loop of reads that never have to wait lets other tasks run";
    foreign_thread [ForeignCalls, ForeignWaits]: "sockets can be opened and used on threads outside the runtime";
    after_shutdown (host) [Shutdown]: "after the runtime has shut down, no operation panics";
}

async fn round_trip<N: Network>(rt: N) -> Outcome {
    let (mut client, mut server) = pair(&rt).await?;
    transfer(&mut client, &mut server, b"ping").await?;
    transfer(&mut server, &mut client, b"pong").await
}

async fn names<N: Network>(rt: N) -> Outcome {
    let (_listener, port) = listen(&rt)?;
    // `localhost` may resolve to either address. A system without IPv6 has only the first.
    let _ipv6 = rt.bind((Ipv6Addr::LOCALHOST, port).into());
    rt.dial("localhost", port).await?;
    Ok(())
}

async fn free_port<N: Network>(rt: N) -> Outcome {
    let listeners = [listen(&rt)?.0, listen(&rt)?.0];
    let [first, second] = [listeners[0].local_addr()?, listeners[1].local_addr()?];
    ensure!(first.port() != 0 && first != second, "two listeners report {first} and {second}");
    ensure!(first.ip() == Ipv4Addr::LOCALHOST, "a listener on 127.0.0.1 reports {first}");
    Ok(())
}

async fn port_in_use<N: Network>(rt: N) -> Outcome {
    let (listener, _) = listen(&rt)?;
    let second = rt.bind(listener.local_addr()?).map(drop).map_err(|error| error.kind());
    ensure!(second == Err(ErrorKind::AddrInUse), "the second `bind` returned {second:?}");
    Ok(())
}

async fn peer_address<N: Network>(rt: N) -> Outcome {
    let (listener, port) = listen(&rt)?;
    let _clients = [rt.dial(LOOPBACK, port).await?, rt.dial(LOOPBACK, port).await?];
    let [(_first, first), (_second, second)] = [listener.accept().await?, listener.accept().await?];
    ensure!(first != second, "two clients have the same address {first}");
    ensure!(first.ip().is_loopback(), "a client on the loopback interface has the address {first}");
    Ok(())
}

async fn accept_is_cancel_safe<N: Network>(rt: N) -> Outcome {
    let (listener, port) = listen(&rt)?;
    for polls in 1..=3 {
        let _client = rt.dial(LOOPBACK, port).await?;
        let mut accept = Box::pin(listener.accept());
        let mut is_accepted = false;
        for _ in 0..polls {
            rt.sleep(ms(2)).await;
            is_accepted = is_accepted || poll_once(&mut accept).await?.is_ready();
        }
        drop(accept);
        if !is_accepted {
            let retried = within(&rt, LONG, listener.accept()).await.transpose()?;
            ensure!(retried.is_some(), "a future dropped after {polls} polls lost the connection");
        }
    }
    Ok(())
}

async fn concurrent_accepts<N: Network>(rt: N) -> Outcome {
    let (listener, port) = listen(&rt)?;
    let listener = Arc::new(listener);
    let tasks = [(); 4].map(|()| {
        let listener = Arc::clone(&listener);
        rt.spawn(async move { listener.accept().await })
    });
    rt.sleep(ms(10)).await;
    let mut clients = Vec::new();
    for _ in &tasks {
        clients.push(rt.dial(LOOPBACK, port).await?);
    }
    for task in tasks {
        task.await??;
    }
    Ok(())
}

async fn dropped_listener<N: Network>(rt: N) -> Outcome {
    let (listener, port) = listen(&rt)?;
    // The accepted connection also keeps the system from giving the port to another process.
    let mut client = rt.dial(LOOPBACK, port).await?;
    let (mut server, _) = listener.accept().await?;
    drop(listener);
    // Retry, because a child process being spawned by another test may briefly hold a copy of the socket.
    let end = rt.now() + LONG;
    loop {
        let dialed = rt.dial(LOOPBACK, port).await.map(drop).map_err(|error| error.kind());
        if dialed == Err(ErrorKind::ConnectionRefused) {
            return transfer(&mut client, &mut server, b"still open").await;
        }
        ensure!(rt.now() < end, "`dial` returned {dialed:?}, expected `ConnectionRefused`");
        rt.sleep(ms(100)).await;
    }
}

async fn large_transfer<N: Network>(rt: N) -> Outcome {
    let (mut client, mut server) = pair(&rt).await?;
    // The period is a prime, so that a lost or repeated buffer shifts the pattern.
    let sent = (0..251).collect::<Vec<u8>>().repeat(32 << 10);
    let data = sent.clone();
    let writer = rt.spawn(async move { write_all(&mut client, &data).await });
    let received = read_to_end(&mut server).await?;
    writer.await??;
    ensure!(received.len() == sent.len(), "{} of {} bytes arrived", received.len(), sent.len());
    ensure!(received == sent, "the data arrived changed");
    Ok(())
}

async fn vectored_writes<N: Network>(rt: N) -> Outcome {
    let (mut client, mut server) = pair(&rt).await?;
    let parts = ["", "one", " two"].map(|part| IoSlice::new(part.as_bytes()));
    let count = poll_fn(|cx| Pin::new(&mut client).poll_write_vectored(cx, &parts)).await?;
    drop(client);
    let received = read_to_end(&mut server).await?;
    ensure!(
        count > 0 && b"one two".get(..count) == Some(&received[..]),
        "the write reported {count} bytes, and \"{}\" arrived",
        received.escape_ascii()
    );
    Ok(())
}

async fn backpressure<N: Network>(rt: N) -> Outcome {
    /// Far more than the socket buffers of any system.
    const MAX_BUFFERED: usize = 256 << 20;

    let (mut client, _server) = pair(&rt).await?;
    let (chunk, mut buffered) = (vec![0; 1 << 20], 0);
    while let Some(written) = within(&rt, ms(20), write(&mut client, &chunk)).await {
        buffered += written?;
        ensure!(buffered < MAX_BUFFERED, "{buffered} bytes were accepted, and none was read");
    }
    Ok(())
}

async fn full_duplex<N: Network>(rt: N) -> Outcome {
    let (client, mut server) = pair(&rt).await?;
    let client = Arc::new(Mutex::new(client));
    let (reading, is_waiting) = (Arc::clone(&client), Gate::default());
    let opener = is_waiting.clone();
    let reader = rt.spawn(poll_fn(move |cx| {
        let polled = Pin::new(&mut *lock(&reading)).poll_read(cx, &mut [0]);
        opener.open();
        polled
    }));
    is_waiting.passed().await;
    poll_fn(|cx| Pin::new(&mut *lock(&client)).poll_write(cx, b"?")).await?;
    read(&mut server, &mut [0]).await?;
    write_all(&mut server, b"!").await?;
    let count = reader.await??;
    ensure!(count == 1, "the waiting read returned {count} bytes, expected 1");
    Ok(())
}

async fn half_close<N: Network>(rt: N) -> Outcome {
    let (mut client, mut server) = pair(&rt).await?;
    write_all(&mut client, b"request").await?;
    poll_fn(|cx| Pin::new(&mut client).poll_close(cx)).await?;
    let request = read_to_end(&mut server).await?;
    ensure!(request == b"request", "the peer read \"{}\"", request.escape_ascii());
    transfer(&mut server, &mut client, b"response").await
}

async fn dropped_stream<N: Network>(rt: N) -> Outcome {
    let (mut client, mut server) = pair(&rt).await?;
    write_all(&mut server, b"goodbye").await?;
    drop(server);
    let received = read_to_end(&mut client).await?;
    ensure!(received == b"goodbye", "the peer read \"{}\"", received.escape_ascii());
    Ok(())
}

async fn write_errors<N: Network>(rt: N) -> Outcome {
    let (mut client, server) = pair(&rt).await?;
    drop(server);
    let end = rt.now() + LONG;
    while write(&mut client, b"?").await.is_ok() {
        ensure!(rt.now() < end, "writes still succeed after {LONG:?}");
        rt.sleep(ms(1)).await;
    }
    Ok(())
}

async fn no_delay<N: Network>(rt: N) -> Outcome {
    let (mut client, mut server) = pair(&rt).await?;
    sends_without_delay(&rt, &mut client, &mut server).await?;
    sends_without_delay(&rt, &mut server, &mut client).await
}

/// With Nagle's algorithm, the second of two small writes waits for a delayed acknowledgement, which takes
/// 40 ms or more in every round. So one fast round is enough to pass, however busy the machine is.
async fn sends_without_delay<N: Network>(
    rt: &N,
    from: &mut N::Stream,
    to: &mut N::Stream,
) -> Outcome {
    /// Linux acknowledges the first segments of a connection immediately.
    const WARM_UP: u32 = 20;

    for round in 0..WARM_UP + 50 {
        let start = rt.now();
        write_all(from, b"a").await?;
        write_all(from, b"b").await?;
        expect(to, b"ab").await?;
        let elapsed = rt.now() - start;
        transfer(to, from, b"c").await?;
        if round >= WARM_UP && elapsed < ms(30) {
            return Ok(());
        }
    }
    Err(Reason::new("two small writes always took 30 ms or more: is `TCP_NODELAY` set?"))
}

async fn reads_yield<N: Network>(rt: N) -> Outcome {
    const READS: usize = 2_000;

    let (mut client, mut server) = pair(&rt).await?;
    write_all(&mut client, &[0; READS + 1]).await?;
    read(&mut server, &mut [0]).await?;
    for _ in 0..READS {
        if poll_once(&mut pin!(read(&mut server, &mut [0]))).await?.is_pending() {
            return Ok(());
        }
    }
    Err(Reason::new(format_args!("{READS} consecutive reads were ready: use `Coop`")))
}

async fn foreign_thread<N: Network>(rt: N) -> Outcome {
    let handle = rt.clone();
    let thread = Foreign::start(move || block_on(round_trip(handle)))?;
    rt.unblock(move || thread.join()).await??
}

fn after_shutdown<H: Host<Runtime: Network>>(host: &H) -> Outcome {
    let (rt, (listener, port), (mut client, _server)) = host.run(|rt| async move {
        let (listener, pair) = (listen(&rt)?, pair(&rt).await?);
        Outcome::Ok((rt, listener, pair))
    })?;
    // These operations may succeed or fail, as long as they don't panic. The suite catches and reports panics.
    let wakes = Wakes::new();
    drop(listen(&rt));
    drop(poll_with(pin!(rt.dial(LOOPBACK, port)), &wakes));
    drop(poll_with(pin!(listener.accept()), &wakes));
    drop(poll_with(pin!(write(&mut client, b"?")), &wakes));
    drop(poll_with(pin!(read(&mut client, &mut [0])), &wakes));
    Ok(())
}

const LOOPBACK: &str = "127.0.0.1";

/// Lets a check use `?` on an operation that has to succeed.
impl From<io::Error> for Reason {
    #[track_caller]
    fn from(error: io::Error) -> Self {
        Self::new(format_args!("unexpected error: {error}"))
    }
}

/// Returns a listener and its port.
fn listen<N: Network>(rt: &N) -> io::Result<(N::Listener, u16)> {
    let listener = rt.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
    let port = listener.local_addr()?.port();
    Ok((listener, port))
}

/// Returns the client's and the server's side of a new connection.
async fn pair<N: Network>(rt: &N) -> io::Result<(N::Stream, N::Stream)> {
    let (listener, port) = listen(rt)?;
    let client = rt.dial(LOOPBACK, port).await?;
    Ok((client, listener.accept().await?.0))
}

async fn within<F: Future>(rt: &impl Runtime, limit: Duration, future: F) -> Option<F::Output> {
    let (mut future, mut limit) = (pin!(future), pin!(rt.sleep(limit)));
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => limit.as_mut().poll(cx).map(|()| None),
    })
    .await
}

async fn read<S: AsyncRead + Unpin>(stream: &mut S, buf: &mut [u8]) -> io::Result<usize> {
    poll_fn(|cx| Pin::new(&mut *stream).poll_read(cx, buf)).await
}

async fn read_to_end<S: AsyncRead + Unpin>(stream: &mut S) -> io::Result<Vec<u8>> {
    let (mut received, mut buf) = (Vec::new(), vec![0; 64 << 10]);
    while let count @ 1.. = read(stream, &mut buf).await? {
        received.extend_from_slice(&buf[..count]);
    }
    Ok(received)
}

async fn write<S: AsyncWrite + Unpin>(stream: &mut S, data: &[u8]) -> io::Result<usize> {
    match poll_fn(|cx| Pin::new(&mut *stream).poll_write(cx, data)).await? {
        0 => Err(ErrorKind::WriteZero.into()),
        count => Ok(count),
    }
}

async fn write_all<S: AsyncWrite + Unpin>(stream: &mut S, mut data: &[u8]) -> io::Result<()> {
    while !data.is_empty() {
        data = &data[write(stream, data).await?..];
    }
    Ok(())
}

/// Fails unless `expected` is the next data on the stream.
async fn expect<S: AsyncRead + Unpin>(stream: &mut S, expected: &[u8]) -> Outcome {
    let (mut received, mut filled) = (vec![0; expected.len()], 0);
    let shown = expected.escape_ascii();
    while filled < expected.len() {
        let count = read(stream, &mut received[filled..]).await?;
        ensure!(count > 0, "the stream ended after {filled} bytes of \"{shown}\"");
        filled += count;
    }
    ensure!(received == expected, "read \"{}\", expected \"{shown}\"", received.escape_ascii());
    Ok(())
}

async fn transfer<S>(from: &mut S, to: &mut S, data: &[u8]) -> Outcome
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    write_all(from, data).await?;
    expect(to, data).await
}
