//! Finds the frames in one direction of an HTTP/2 connection (RFC 9113, section 4.1). It skips their payloads, and
//! leaves validation to hyper.

pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(super) const HEADER_SIZE: usize = 9;
/// The last stream id of a `GOAWAY` is read as part of its header.
const GOAWAY_HEADER_SIZE: usize = HEADER_SIZE + 4;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const ACK: u8 = 1;
const END_STREAM: u8 = 1;

/// The frames that matter for liveness, and for resending requests.
#[derive(Clone, Copy, Debug)]
pub(super) enum Frame {
    Data { len: u32, ends_stream: bool },
    Headers { stream: u32, ends_stream: bool },
    Ping,
    PingAck,
    GoAway { last_stream: u32 },
}

/// The client did not start with the HTTP/2 preface.
pub(super) struct NotHttp2;

#[derive(Clone)]
pub(super) struct Frames {
    /// The part of the preface that is still to come.
    preface: &'static [u8],
    header: [u8; GOAWAY_HEADER_SIZE],
    header_len: usize,
    payload_left: usize,
}

impl Frames {
    pub(super) const fn of_client() -> Self {
        Self { preface: PREFACE, ..Self::of_server() }
    }

    pub(super) const fn of_server() -> Self {
        Self { preface: &[], header: [0; GOAWAY_HEADER_SIZE], header_len: 0, payload_left: 0 }
    }

    /// Calls `on_frame` for each frame whose header ends within `bytes`, with the index of that end.
    pub(super) fn scan(
        &mut self,
        mut bytes: &[u8],
        mut on_frame: impl FnMut(Frame, usize),
    ) -> Result<(), NotHttp2> {
        let len = bytes.len();
        if !self.preface.is_empty() {
            let start = take(&mut bytes, self.preface.len());
            self.preface = self.preface.strip_prefix(start).ok_or(NotHttp2)?;
        }
        while !bytes.is_empty() {
            self.payload_left -= take(&mut bytes, self.payload_left).len();
            let part = take(&mut bytes, self.header_size() - self.header_len);
            self.header[self.header_len..][..part.len()].copy_from_slice(part);
            self.header_len += part.len();
            if self.header_len == self.header_size()
                && let Some(frame) = self.finish_header()
            {
                on_frame(frame, len - bytes.len());
            }
        }
        Ok(())
    }

    const fn header_size(&self) -> usize {
        let is_go_away = matches!(self.header, [_, _, _, GOAWAY, ..]);
        if is_go_away && self.header_len >= HEADER_SIZE { GOAWAY_HEADER_SIZE } else { HEADER_SIZE }
    }

    fn finish_header(&mut self) -> Option<Frame> {
        let [high, middle, low, kind, flags, ids @ ..] = self.header;
        let ids = u64::from_be_bytes(ids);
        // The highest bit of each id is reserved.
        let [stream, last_stream] = [ids >> 32, ids].map(|id| id as u32 & (u32::MAX >> 1));
        let len = u32::from_be_bytes([0, high, middle, low]);
        self.payload_left = (len as usize).saturating_sub(self.header_len - HEADER_SIZE);
        self.header_len = 0;

        let ends_stream = flags & END_STREAM != 0;
        match kind {
            DATA => Some(Frame::Data { len, ends_stream }),
            HEADERS => Some(Frame::Headers { stream, ends_stream }),
            GOAWAY if len >= 8 && stream == 0 => Some(Frame::GoAway { last_stream }),
            PING if flags & ACK == 0 => Some(Frame::Ping),
            PING => Some(Frame::PingAck),
            _ => None,
        }
    }
}

/// Removes up to `count` bytes from the front of `bytes`.
fn take<'a>(bytes: &mut &'a [u8], count: usize) -> &'a [u8] {
    let (front, rest) = bytes.split_at(count.min(bytes.len()));
    *bytes = rest;
    front
}
