//! Staggered connection attempts ("Happy Eyeballs", RFC 8305), for the adapters.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use crate::{Runtime, RuntimeExt};

/// The head start of each attempt, as RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Returns the first connection that succeeds, and drops the other attempts.
///
/// An attempt starts when another one fails, or 250 ms after the previous one. IPv6 and IPv4 addresses alternate,
/// starting with the first of `addresses`.
///
/// # Errors
///
/// If all attempts fail: a refusal if there was one, since it comes from a reachable host, or else the last error.
pub async fn connect_staggered<S, F: Future<Output = io::Result<S>>>(
    rt: &impl Runtime,
    addresses: Vec<SocketAddr>,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<S> {
    let mut untried = interleave(addresses);
    let mut attempts = Vec::new();
    let mut error = io::Error::new(ErrorKind::InvalidInput, "the host name has no address");
    loop {
        attempts.extend(untried.pop_front().map(|address| Box::pin(connect(address))));
        if attempts.is_empty() {
            return Err(error);
        }
        let mut delay = pin!((!untried.is_empty()).then(|| rt.sleep(ATTEMPT_DELAY)));
        let finished =
            poll_fn(|cx| match (poll_any(&mut attempts, cx), delay.as_mut().as_pin_mut()) {
                (Poll::Pending, Some(delay)) => delay.poll(cx).map(|()| None),
                (result, _) => result.map(Some),
            });
        match finished.await {
            Some(Ok(stream)) => return Ok(stream),
            Some(Err(latest)) if error.kind() != ErrorKind::ConnectionRefused => error = latest,
            Some(Err(_)) | None => {}
        }
    }
}

/// Removes the first attempt that has finished, and returns its result.
fn poll_any<F: Future>(attempts: &mut Vec<Pin<Box<F>>>, cx: &mut Context<'_>) -> Poll<F::Output> {
    for index in 0..attempts.len() {
        if let Poll::Ready(result) = attempts[index].as_mut().poll(cx) {
            attempts.remove(index);
            return Poll::Ready(result);
        }
    }
    Poll::Pending
}

fn interleave(addresses: Vec<SocketAddr>) -> VecDeque<SocketAddr> {
    let prefers_ipv6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (preferred, others): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| address.is_ipv6() == prefers_ipv6);
    let mut others = others.into_iter();
    let mut ordered = VecDeque::new();
    for address in preferred {
        ordered.push_back(address);
        ordered.extend(others.next());
    }
    ordered.extend(others);
    ordered
}
