//! Receipts: pings whose acknowledgement proves that a response has arrived.
//!
//! Some clients, such as curl, read a connection only while they wait for a response. They never
//! see a later ping, and their windows are so large that they send no window updates. To the
//! server, one that has everything looks like one on a slow link. But they do acknowledge a ping
//! that comes just before the response's last frame. hyper can't send one there, so `stream.rs`
//! inserts it.

use super::frames::{Frame, Frames, HEADER_SIZE};

/// A `PING` frame, which requests a receipt.
pub(super) const PING: &[u8] = b"\0\0\x08\x06\0\0\0\0\0receipt?";

/// The index of the type in a frame's header.
const TYPE_INDEX: usize = 3;

/// An unassigned frame type, which a receiver must ignore (RFC 9113, section 4.1).
const IGNORED_TYPE: u8 = 0xff;

/// Returns the index of the first frame that ends a stream, if `bytes` are written next.
pub(super) fn position(outgoing: &Frames, bytes: &[u8]) -> Option<usize> {
    let mut position = None;
    let find = |frame, header_end: usize| {
        if let Frame::Data { ends_stream: true, .. } | Frame::Headers { ends_stream: true, .. } =
            frame
        {
            position = position.or_else(|| header_end.checked_sub(HEADER_SIZE));
        }
    };
    outgoing.clone().scan(bytes, find).ok()?;
    position
}

/// Makes h2 skip the receipt whose header ends at `header_end`.
///
/// h2 logs a warning about the acknowledgement of a ping that it didn't send, and carries on. That
/// still happens if an earlier read ended within the header, after the type.
pub(super) const fn hide(bytes: &mut [u8], header_end: usize) {
    if let Some(index) = header_end.checked_sub(HEADER_SIZE - TYPE_INDEX) {
        bytes[index] = IGNORED_TYPE;
    }
}
