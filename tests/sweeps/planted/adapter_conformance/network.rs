//! Each network check rejects a network with the fault that it targets.

use std::future::pending;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::thread::{self, ThreadId};
use std::time::{Duration, SystemTime};

use futures_util::{AsyncRead, AsyncWrite};
use mtaio_runtime::conformance::{Capability, Host, Suite, network_checks};
use mtaio_runtime::{
    Accept, Coop, DynListener, DynNetwork, DynStream, Instant, Network, Runtime, RuntimeExt,
    TaskName,
};
use mtaio_sim::Explore;
use mtaio_sim::net::Net;
use mtaio_smol::Smol;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    BuffersUntilFlush,
    NoResolver,
    ReportsPortZero,
    FallsBackToAnotherPort,
    ReportsOwnAddress,
    YieldsAfterAccepting,
    WakesOneAcceptor,
    LeaksListeners,
    IgnoresPartialWrites,
    CountsUnsentSlices,
    NeverWaitsToWrite,
    ReadBlocksWrites,
    CloseOnlyFlushes,
    CloseEndsBothDirections,
    LeaksStreams,
    HidesWriteErrors,
    Nagle,
    NeverYields,
    NeedsItsOwnThread,
    PanicsAfterShutdown,
}

/// Each fault with the check that has to find it.
const FAULTS: [(Fault, &str); 20] = [
    (Fault::BuffersUntilFlush, "net_round_trip"),
    (Fault::NoResolver, "net_names"),
    (Fault::ReportsPortZero, "net_free_port"),
    (Fault::FallsBackToAnotherPort, "net_port_in_use"),
    (Fault::ReportsOwnAddress, "net_peer_address"),
    (Fault::YieldsAfterAccepting, "net_accept_is_cancel_safe"),
    (Fault::WakesOneAcceptor, "net_concurrent_accepts"),
    (Fault::LeaksListeners, "net_dropped_listener"),
    (Fault::IgnoresPartialWrites, "net_large_transfer"),
    (Fault::CountsUnsentSlices, "net_vectored_writes"),
    (Fault::NeverWaitsToWrite, "net_backpressure"),
    (Fault::ReadBlocksWrites, "net_full_duplex"),
    (Fault::CloseOnlyFlushes, "net_half_close"),
    (Fault::CloseEndsBothDirections, "net_half_close"),
    (Fault::LeaksStreams, "net_dropped_stream"),
    (Fault::HidesWriteErrors, "net_write_errors"),
    (Fault::Nagle, "net_no_delay"),
    (Fault::NeverYields, "net_reads_yield"),
    (Fault::NeedsItsOwnThread, "net_foreign_thread"),
    (Fault::PanicsAfterShutdown, "net_after_shutdown"),
];

#[test]
fn every_fault_fails_its_check() {
    for (fault, check) in FAULTS {
        let report = Suite::new().only(check).run_network(Planted(fault));
        assert_eq!(report.failed().count(), 1, "{fault:?} passes {check}");
    }
}

#[test]
fn every_check_has_a_fault() {
    for check in network_checks() {
        assert!(FAULTS.iter().any(|(_, name)| *name == check.name()), "{check}");
    }
}

#[test]
fn the_wrapper_passes_without_a_fault() {
    Suite::new().verify_network(Planted(Fault::None));
}

/// Runs a faulty network in the simulator, where a check that hangs fails immediately.
struct Planted(Fault);

impl Host for Planted {
    type Runtime = Faulty;

    fn run<F: Future>(&self, body: impl FnOnce(Faulty) -> F) -> F::Output {
        let has_shut_down = Arc::<AtomicBool>::default();
        let faulty = |inner| Faulty {
            inner,
            fault: self.0,
            thread: thread::current().id(),
            has_shut_down: Arc::clone(&has_shut_down),
            leaked: Arc::default(),
        };
        if self.0 == Fault::NeedsItsOwnThread {
            return smol::block_on(body(faulty(DynNetwork::new(&Smol::global()))));
        }
        let scenario = |rt| body(faulty(DynNetwork::new(&Net::new(&rt).host("host"))));
        let output = Explore::new().allow_leaks().run_seed(0, scenario);
        has_shut_down.store(true, Relaxed);
        output.unwrap_or_else(|failure| panic!("{failure}"))
    }

    fn lacks(&self, capability: Capability) -> Option<&'static str> {
        let is_simulated = self.0 != Fault::NeedsItsOwnThread;
        (is_simulated && capability == Capability::ForeignWaits).then_some("it is simulated")
    }
}

#[derive(Clone)]
struct Faulty {
    inner: DynNetwork,
    fault: Fault,
    thread: ThreadId,
    has_shut_down: Arc<AtomicBool>,
    /// Sockets that stay open after their wrapper is dropped.
    leaked: Arc<Mutex<Vec<Box<dyn Send>>>>,
}

impl Faulty {
    fn leak_if(&self, fault: Fault, socket: impl Send + 'static) {
        if self.fault == fault {
            self.leaked.lock().expect("the lock should not be poisoned").push(Box::new(socket));
        }
    }

    fn wrap(&self, inner: DynStream) -> Stream {
        let (rt, inner) = (self.clone(), Some(inner));
        Stream { rt, inner, is_reading: false, is_closed: false, unacknowledged: None }
    }
}

impl Runtime for Faulty {
    type Sleep = <DynNetwork as Runtime>::Sleep;

    fn now(&self) -> Instant {
        self.inner.now()
    }

    fn wall_clock(&self) -> SystemTime {
        self.inner.wall_clock()
    }

    fn entropy(&self) -> u64 {
        self.inner.entropy()
    }

    fn id_entropy(&self) -> u64 {
        self.inner.id_entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> Self::Sleep {
        self.inner.sleep_until(deadline)
    }

    fn spawn_detached<F: Future<Output = ()> + Send + 'static>(&self, name: TaskName, future: F) {
        self.inner.spawn_detached(name, future);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.inner.spawn_blocking(job);
    }
}

impl Network for Faulty {
    type Stream = Stream;
    type Listener = Listener;

    async fn dial(&self, host: &str, port: u16) -> io::Result<Stream> {
        if self.fault == Fault::NoResolver {
            host.parse::<IpAddr>().map_err(io::Error::other)?;
        }
        Ok(self.wrap(self.inner.dial(host, port).await?))
    }

    fn bind(&self, address: SocketAddr) -> io::Result<Listener> {
        let inner = match self.fault {
            Fault::NeedsItsOwnThread if thread::current().id() != self.thread => {
                Err(io::Error::other("no reactor on this thread"))
            }
            Fault::PanicsAfterShutdown if self.has_shut_down.load(Relaxed) => {
                panic!("the reactor has shut down")
            }
            Fault::FallsBackToAnotherPort => {
                self.inner.bind(address).or_else(|_| self.inner.bind((address.ip(), 0).into()))
            }
            _ => self.inner.bind(address),
        };
        let inner = Arc::new(inner?);
        self.leak_if(Fault::LeaksListeners, Arc::clone(&inner));
        Ok(Listener { rt: self.clone(), inner, has_waiter: AtomicBool::new(false) })
    }
}

struct Listener {
    rt: Faulty,
    inner: Arc<DynListener>,
    has_waiter: AtomicBool,
}

impl Accept for Listener {
    type Stream = Stream;

    async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        if self.rt.fault == Fault::WakesOneAcceptor && self.has_waiter.swap(true, Relaxed) {
            pending::<()>().await;
        }
        let (stream, mut peer) = self.inner.accept().await?;
        self.has_waiter.store(false, Relaxed);
        match self.rt.fault {
            Fault::YieldsAfterAccepting => self.rt.yield_now().await,
            Fault::ReportsOwnAddress => peer = self.local_addr()?,
            _ => {}
        }
        Ok((self.rt.wrap(stream), peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        let address = self.inner.local_addr()?;
        Ok(if self.rt.fault == Fault::ReportsPortZero { (address.ip(), 0).into() } else { address })
    }
}

struct Stream {
    rt: Faulty,
    inner: Option<DynStream>,
    is_reading: bool,
    is_closed: bool,
    /// For `Nagle`: when the delayed acknowledgement of the last write arrives.
    unacknowledged: Option<Instant>,
}

impl Stream {
    fn inner(&mut self) -> Pin<&mut DynStream> {
        Pin::new(self.inner.as_mut().expect("the value should still be present"))
    }

    fn poll_acknowledged(&mut self, cx: &Context<'_>) -> Poll<()> {
        let now = self.rt.now();
        if let Some(at) = self.unacknowledged.filter(|at| *at > now) {
            let (sleep, waker) = (self.rt.sleep_until(at), cx.waker().clone());
            let alarm = self.rt.spawn(async move {
                sleep.await;
                waker.wake();
            });
            alarm.detach();
            return Poll::Pending;
        }
        self.unacknowledged = Some(now + Duration::from_millis(40));
        Poll::Ready(())
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        match self.rt.fault {
            Fault::CloseEndsBothDirections if self.is_closed => return Poll::Ready(Ok(0)),
            Fault::NeverYields => Coop::begin_task(),
            _ => {}
        }
        let polled = self.inner().poll_read(cx, buf);
        (self.is_reading, self.unacknowledged) = (polled.is_pending(), None);
        polled
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.rt.fault {
            // The checks never flush.
            Fault::BuffersUntilFlush => return Poll::Ready(Ok(buf.len())),
            Fault::ReadBlocksWrites if self.is_reading => return Poll::Pending,
            Fault::Nagle => ready!(self.poll_acknowledged(cx)),
            _ => {}
        }
        match (self.rt.fault, self.inner().poll_write(cx, buf)) {
            (Fault::IgnoresPartialWrites, Poll::Ready(Ok(_)))
            | (Fault::HidesWriteErrors, Poll::Ready(Err(_)))
            | (Fault::NeverWaitsToWrite, Poll::Pending) => Poll::Ready(Ok(buf.len())),
            (_, polled) => polled,
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = self.inner().poll_write_vectored(cx, bufs);
        match self.rt.fault {
            Fault::CountsUnsentSlices => polled.map_ok(|_| bufs.iter().map(|buf| buf.len()).sum()),
            _ => polled,
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner().poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_closed = true;
        match self.rt.fault {
            Fault::CloseOnlyFlushes => self.poll_flush(cx),
            _ => self.inner().poll_close(cx),
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.rt.leak_if(Fault::LeaksStreams, self.inner.take());
    }
}
