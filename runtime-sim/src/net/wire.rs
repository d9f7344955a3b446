//! The state of a connection, and what reads, writes, closes and crashes do to it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use mtaio_runtime::Instant;

use super::link::{Break, How};
use super::network::Network;
use super::pipe::{HELD, Pipe};
use super::silence::{PROBE_DELAY, Silence};
use super::waiter::Waiter;
use super::{Link, Shared};

/// A connection. Side 0 is the client, and side 1 is the server.
pub(super) struct Wire {
    pub(super) ends: [End; 2],
    pub(super) breaks: Option<Break>,
    /// The number of writes and of transferred bytes, in both directions together.
    writes: u64,
    bytes: u64,
    /// Whether the connection has stopped delivering data.
    is_cut: bool,
}

/// One side of a connection.
pub(super) struct End {
    pub(super) host: usize,
    name: Arc<str>,
    pub(super) address: SocketAddr,
    incoming: Pipe,
    /// When this side learns that the connection was reset.
    reset: Option<Instant>,
    silence: Silence,
    /// Whether this side has stopped sending.
    is_closed: bool,
    /// Whether this side was dropped, or its host has crashed. The other side may not know yet.
    is_gone: bool,
    /// Whether a handle exists, or will exist once the connection is accepted.
    is_held: bool,
    /// Whether this side sent data to a peer that is gone. If a partition blocks the reset, it is delivered after the
    /// partition heals.
    is_unanswered: bool,
    reader: Waiter,
    writer: Waiter,
}

/// One side of one connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) wire: usize,
    pub(super) side: usize,
}

impl End {
    pub(super) fn new(host: usize, name: &Arc<str>, address: SocketAddr) -> Self {
        Self {
            host,
            name: Arc::clone(name),
            address,
            incoming: Pipe::new(),
            reset: None,
            silence: Silence::None,
            is_closed: false,
            is_gone: false,
            is_held: true,
            is_unanswered: false,
            reader: Waiter::default(),
            writer: Waiter::default(),
        }
    }

    fn error(&self, now: Instant) -> Option<io::Error> {
        if self.is_gone {
            let message = format!("the simulated host `{}` has crashed", self.name);
            return Some(io::Error::new(io::ErrorKind::NotConnected, message));
        }
        let failed = self.fails_at().filter(|at| *at <= now)?;
        if self.silence.timeout() == Some(failed) {
            return Some(io::ErrorKind::TimedOut.into());
        }

        // As on Linux, report `BrokenPipe` if the peer closed the connection before the reset.
        let is_closed = self.incoming.is_closed(failed);
        let kind =
            if is_closed { io::ErrorKind::BrokenPipe } else { io::ErrorKind::ConnectionReset };
        Some(kind.into())
    }

    /// When this side is reset or times out.
    fn fails_at(&self) -> Option<Instant> {
        [self.reset, self.silence.timeout()].into_iter().flatten().min()
    }

    /// Lets a reset arrive at `at`, unless one arrives earlier.
    fn reset_by(&mut self, at: Instant) {
        self.reset = Some(self.reset.map_or(at, |other| other.min(at)));
    }
}

impl Wire {
    pub(super) const fn new(client: End, server: End, breaks: Option<Break>) -> Self {
        Self { ends: [client, server], breaks, writes: 0, bytes: 0, is_cut: false }
    }

    /// The given side, and the other one.
    fn sides(&mut self, side: usize) -> (&mut End, &mut End) {
        let [client, server] = &mut self.ends;
        if side == 0 { (client, server) } else { (server, client) }
    }

    fn name(&self) -> String {
        let [client, server] = &self.ends;
        format!("connection from `{}` to `{}`", client.name, server.name)
    }

    /// Resets both sides once the data in transit has arrived.
    fn reset(&mut self, now: Instant, link: &Link) {
        for end in &mut self.ends {
            let arrives = end.incoming.arrival(now, link, 0, Duration::ZERO);
            end.reset_by(arrives);
        }
    }

    /// Starts the timeouts of both sides, because nothing arrives from `now` on.
    fn fall_silent(&mut self, now: Instant) {
        for side in [0, 1] {
            let (me, peer) = self.sides(side);
            me.silence.begin(now);
            if peer.incoming.is_holding() {
                me.silence.send(now);
            }
        }
    }
}

impl Network {
    pub(super) fn poll_read(
        &mut self,
        net: &Arc<Shared>,
        at: Place,
        buf: &mut [u8],
        waker: &mut Option<Waker>,
    ) -> Poll<io::Result<usize>> {
        let (sim, link) = (net.sim.shared(), self.link_of(at.wire));
        let now = sim.now();
        let (me, peer) = self.wires[at.wire].sides(at.side);
        let arrived = me.incoming.arrived(now, buf.len());
        if arrived > 0 {
            let count = link.draw_part(sim, arrived);
            me.incoming.read(&mut buf[..count]);
            if count < arrived {
                let (me, peer) = (&me.name, &peer.name);
                sim.note_event(|| format!("`{me}` reads {count} of {arrived} bytes from `{peer}`"));
            }
            self.refresh(net, at.wire);
            return Poll::Ready(Ok(count));
        }
        if buf.is_empty() || me.incoming.has_ended(now) {
            return Poll::Ready(Ok(0));
        }
        if let Some(error) = me.error(now) {
            return Poll::Ready(Err(error));
        }
        let former = me.reader.wait(net, waker.take());
        self.unused.extend(former);
        self.refresh(net, at.wire);
        Poll::Pending
    }

    pub(super) fn poll_write(
        &mut self,
        net: &Arc<Shared>,
        at: Place,
        buf: &[u8],
        waker: &mut Option<Waker>,
    ) -> Poll<io::Result<usize>> {
        let (sim, link) = (net.sim.shared(), self.link_of(at.wire));
        let is_blocked = self.is_blocked_wire(at.wire);
        let now = sim.now();
        let wire = &mut self.wires[at.wire];
        let (me, peer) = wire.sides(at.side);
        if let Some(error) = me.error(now) {
            return Poll::Ready(Err(error));
        }
        if me.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let room = match peer.is_gone && !is_blocked {
            true => buf.len(),
            false => link.buffer.saturating_sub(peer.incoming.len()),
        };
        if room == 0 && !buf.is_empty() {
            let former = me.writer.wait(net, waker.take());
            self.unused.extend(former);
            self.refresh(net, at.wire);
            return Poll::Pending;
        }
        let whole = room.min(buf.len());
        let count = link.draw_part(sim, whole);
        if count < whole {
            let (me, peer) = (&me.name, &peer.name);
            sim.note_event(|| format!("`{me}` writes {count} of {whole} bytes to `{peer}`"));
        }
        self.send(net, at, &buf[..count], is_blocked);
        self.refresh(net, at.wire);
        Poll::Ready(Ok(count))
    }

    fn send(&mut self, net: &Shared, at: Place, bytes: &[u8], is_blocked: bool) {
        let (sim, link) = (net.sim.shared(), self.link_of(at.wire));
        let now = sim.now();
        let wire = &mut self.wires[at.wire];
        let number = wire.writes;
        wire.writes += 1;
        let breaks = wire.breaks.filter(|breaks| breaks.at == number && !is_blocked);
        let arriving = match breaks.map(|breaks| breaks.how) {
            None => bytes.len(),
            Some(How::ResetInside) => bytes.len() / 2,
            Some(How::Reset | How::Silent) => 0,
        };
        wire.bytes += arriving as u64;
        let (me, peer) = wire.sides(at.side);
        me.silence.send(now);
        if peer.is_gone {
            // The peer's host no longer knows this connection, so it responds with a reset.
            me.is_unanswered = true;
            if is_blocked {
                // Nobody reads these bytes, but they use up the room for further writes.
                peer.incoming.push(bytes, HELD);
            } else {
                let answer = now.saturating_add(link.latency).saturating_add(link.latency);
                me.reset_by(answer);
            }
        } else if is_blocked {
            peer.incoming.push(bytes, HELD);
        } else {
            let delay = link.draw_delay(sim);
            let arrives = peer.incoming.arrival(now, &link, bytes.len(), delay);
            peer.incoming.push(&bytes[..arriving], arrives);
            if !delay.is_zero() {
                let (count, me, peer) = (bytes.len(), &me.name, &peer.name);
                sim.note_event(|| {
                    format!("{count} bytes from `{me}` to `{peer}` are {delay:?} late")
                });
            }
        }
        if let Some(Break { how, .. }) = breaks {
            wire.is_cut = true;
            let total = wire.bytes;
            if how == How::Silent {
                sim.note_event(|| format!("{} is half open after {total} bytes", wire.name()));
                wire.fall_silent(now);
                wire.ends[at.side].silence.send(now);
            } else {
                sim.note_event(|| format!("{} reset after {total} bytes", wire.name()));
                wire.reset(now, &link);
            }
        }
    }

    /// Resets a connection immediately, in both directions.
    pub(super) fn cut(&mut self, net: &Arc<Shared>, id: usize) {
        let now = net.sim.shared().now();
        let wire = &mut self.wires[id];
        wire.is_cut = true;
        for end in &mut wire.ends {
            end.incoming = Pipe::new();
            end.reset = Some(now);
        }
        net.sim.shared().note_event(|| format!("{} reset by the scenario", self.wires[id].name()));
        self.refresh(net, id);
    }

    /// Ends the stream in one direction.
    pub(super) fn close(&mut self, net: &Arc<Shared>, at: Place) {
        let (now, link) = (net.sim.shared().now(), self.link_of(at.wire));
        let is_blocked = self.is_blocked_wire(at.wire);
        let (me, peer) = self.wires[at.wire].sides(at.side);
        if !me.is_closed && !me.is_gone {
            me.is_closed = true;
            me.silence.send(now);
            let arrives = peer.incoming.arrival(now, &link, 0, Duration::ZERO);
            peer.incoming.close(if is_blocked { HELD } else { arrives });
            self.refresh(net, at.wire);
        }
    }

    /// Ends one side of a connection: its handle was dropped, or its host crashed.
    ///
    /// As with TCP, the other side gets the end of the stream. It gets a reset instead if this side crashed or left
    /// data unread. A partition delays the end of the stream, but drops a reset.
    pub(super) fn leave(&mut self, net: &Arc<Shared>, at: Place, has_crashed: bool) {
        let (now, link) = (net.sim.shared().now(), self.link_of(at.wire));
        let is_blocked = self.is_blocked_wire(at.wire);
        let (me, peer) = self.wires[at.wire].sides(at.side);
        if me.is_gone {
            return;
        }
        me.is_gone = true;
        me.silence.send(now);
        let unread = me.incoming.len();
        me.incoming = Pipe::new();
        let wakers = [me.reader.stop(net), me.writer.stop(net)];
        if has_crashed {
            peer.incoming.lose_held();
        }
        if me.reset.is_none_or(|at| at > now) {
            let arrives = peer.incoming.arrival(now, &link, 0, Duration::ZERO);
            if !has_crashed && unread == 0 {
                peer.incoming.close(if is_blocked { HELD } else { arrives });
            } else if !is_blocked {
                peer.reset_by(arrives);
            } else if unread > 0 {
                peer.is_unanswered = true;
            }
        }
        // If the handle outlives its host, the tasks waiting on it get an error.
        let wakers = wakers.into_iter().flatten();
        if has_crashed {
            self.woken.extend(wakers);
        } else {
            self.unused.extend(wakers);
        }
        self.refresh(net, at.wire);
    }

    /// Ends a side that is no longer usable, and frees the connection once both sides are released.
    pub(super) fn release(&mut self, net: &Arc<Shared>, at: Place, has_crashed: bool) {
        self.leave(net, at, has_crashed);
        let wire = &mut self.wires[at.wire];
        wire.ends[at.side].is_held = false;
        if wire.ends.iter().all(|end| !end.is_held) {
            self.wires.remove(at.wire);
        }
    }

    /// Wakes the tasks that can continue, and sets alarms for those that can continue later.
    pub(super) fn refresh(&mut self, net: &Arc<Shared>, id: usize) {
        let now = net.sim.shared().now();
        if !self.wires.contains(id) {
            return;
        }
        let link = self.link_of(id);
        let is_blocked = self.is_blocked_wire(id);
        let wire = &mut self.wires[id];
        for side in [0, 1] {
            let (me, peer) = wire.sides(side);
            let read = [me.incoming.next(), me.fails_at()].into_iter().flatten().min();
            let has_room = (peer.is_gone && !is_blocked) || peer.incoming.len() < link.buffer;
            let write = if has_room { Some(now) } else { me.fails_at() };
            self.woken.extend(me.reader.ready(net, id, read));
            self.woken.extend(me.writer.ready(net, id, write));
        }
    }

    /// Holds back all data in transit between two hosts, and drops resets.
    pub(super) fn hold(&mut self, net: &Arc<Shared>, id: usize) {
        let now = net.sim.shared().now();
        for end in &mut self.wires[id].ends {
            end.incoming.hold(now);
            end.reset = end.reset.filter(|at| *at <= now);
        }
        self.wires[id].fall_silent(now);
        self.refresh(net, id);
    }

    /// Delivers the held-back data, unless a side has timed out.
    pub(super) fn resume(&mut self, net: &Arc<Shared>, id: usize) {
        let (now, link) = (net.sim.shared().now(), self.link_of(id));
        let wire = &mut self.wires[id];
        if wire.is_cut {
            return;
        }
        let arrives = now.saturating_add(link.latency);
        let answered = arrives.saturating_add(link.latency);
        wire.is_cut = wire.ends.iter().any(|end| end.silence.has_timed_out(now));
        let is_cut = wire.is_cut;

        for side in [0, 1] {
            let (me, peer) = wire.sides(side);
            if is_cut {
                // The side that has timed out rejects the other one's next packet.
                me.reset_by(answered);
                continue;
            }

            me.silence = Silence::None;
            me.incoming.release(arrives);
            if me.is_unanswered {
                me.reset_by(answered);
            } else if peer.is_gone && !me.incoming.is_closed(HELD) {
                // The peer's host has forgotten the connection, and rejects the next probe.
                me.reset_by(answered.saturating_add(PROBE_DELAY));
            }
        }
        self.refresh(net, id);
    }

    fn is_blocked_wire(&self, id: usize) -> bool {
        let Wire { ends: [client, server], is_cut, .. } = &self.wires[id];
        *is_cut || self.is_blocked(client.host, server.host)
    }

    fn link_of(&self, id: usize) -> Link {
        let [client, server] = &self.wires[id].ends;
        self.link(client.host, server.host)
    }
}
