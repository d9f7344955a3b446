//! Finds the frames in one direction of an HTTP/2 connection (RFC 9113, section 4.1). It skips their payloads, and
//! leaves validation to hyper.

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADER_SIZE: usize = 9;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PING: u8 = 6;
const ACK: u8 = 1;

/// The frames that matter for liveness.
#[derive(Clone, Copy, Debug)]
pub(super) enum Frame {
    Data { len: u32 },
    Headers { stream: u32 },
    Ping,
    PingAck,
}

/// The client did not start with the HTTP/2 preface.
pub(super) struct NotHttp2;

pub(super) struct Frames {
    /// The part of the preface that is still to come.
    preface: &'static [u8],
    header: [u8; HEADER_SIZE],
    header_len: usize,
    payload_left: usize,
}

impl Frames {
    pub(super) const fn of_client() -> Self {
        Self { preface: PREFACE, ..Self::of_server() }
    }

    pub(super) const fn of_server() -> Self {
        Self { preface: &[], header: [0; HEADER_SIZE], header_len: 0, payload_left: 0 }
    }

    /// Calls `on_frame` for each frame whose header ends within `bytes`.
    pub(super) fn scan(
        &mut self,
        mut bytes: &[u8],
        mut on_frame: impl FnMut(Frame),
    ) -> Result<(), NotHttp2> {
        if !self.preface.is_empty() {
            let start = take(&mut bytes, self.preface.len());
            self.preface = self.preface.strip_prefix(start).ok_or(NotHttp2)?;
        }
        while !bytes.is_empty() {
            self.payload_left -= take(&mut bytes, self.payload_left).len();
            let part = take(&mut bytes, HEADER_SIZE - self.header_len);
            self.header[self.header_len..][..part.len()].copy_from_slice(part);
            self.header_len += part.len();
            if self.header_len == HEADER_SIZE {
                self.finish_header().into_iter().for_each(&mut on_frame);
            }
        }
        Ok(())
    }

    fn finish_header(&mut self) -> Option<Frame> {
        let [high, middle, low, kind, flags, stream @ ..] = self.header;
        let len = u32::from_be_bytes([0, high, middle, low]);
        (self.header_len, self.payload_left) = (0, len as usize);
        match kind {
            DATA => Some(Frame::Data { len }),
            // The highest bit is reserved.
            HEADERS => {
                Some(Frame::Headers { stream: u32::from_be_bytes(stream) & (u32::MAX >> 1) })
            }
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
