use std::mem;

use super::Frame;

/// Decodes replies that arrive in pieces of any size. It reads each byte once, and allocates memory only
/// for data that has arrived, not for an announced length.
#[derive(Debug)]
pub(crate) struct Decoder {
    /// The part of the current line that has arrived.
    line: Vec<u8>,
    bulk: Option<Bulk>,
    /// The incomplete aggregates, the outermost first.
    open: Vec<Aggregate>,
    /// The number of items in the current frame, at any depth.
    items: usize,
    /// The number of bytes retained for the current frame.
    kept: usize,
    /// The maximum size of a bulk string. Larger ones are skipped.
    max_bulk: usize,
    /// The maximum number of bytes that a frame keeps.
    max_frame: usize,
}

/// The error for data that is not a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Garbage(pub(crate) String);

#[derive(Debug)]
struct Bulk {
    kind: u8,
    /// The announced size, which may exceed this machine's memory.
    size: u64,
    /// The number of bytes still to be received.
    left: u64,
    /// `None` for a skipped bulk.
    data: Option<Vec<u8>>,
    /// How many bytes of the trailing CRLF have been received.
    ended: usize,
}

#[derive(Debug)]
struct Aggregate {
    kind: u8,
    left: usize,
    items: Vec<Frame>,
}

const LINE_END: &[u8] = b"\r\n";
/// The maximum line length. Even errors, which are the longest lines, are shorter than this.
const MAX_LINE: usize = 1 << 16;
/// The maximum announced size of a bulk string, far above the servers' default limit of 512 MB.
const MAX_BULK: u64 = 1 << 40;
/// Far more than any reply to this crate's commands contains.
const MAX_ITEMS: usize = 1 << 20;
const DEEPEST: usize = 16;

impl Decoder {
    /// Creates a decoder that keeps bulks of up to `max_bulk` bytes, and up to `max_frame` bytes of one frame.
    /// `max_frame` must not be less than `max_bulk`.
    pub(crate) const fn new(max_bulk: usize, max_frame: usize) -> Self {
        Self {
            line: Vec::new(),
            bulk: None,
            open: Vec::new(),
            items: 0,
            kept: 0,
            max_bulk,
            max_frame,
        }
    }

    /// Removes the next frame from the beginning of `input` and returns it. If it is incomplete, consumes all of
    /// `input` and returns `None`.
    pub(crate) fn decode(&mut self, input: &mut &[u8]) -> Result<Option<Frame>, Garbage> {
        loop {
            let part = match &mut self.bulk {
                Some(bulk) => {
                    if !bulk.take(input)? {
                        return Ok(None);
                    }
                    self.bulk.take().map(Bulk::frame).transpose()?
                }
                None => {
                    if !self.take_line(input)? {
                        return Ok(None);
                    }
                    let mut line = mem::take(&mut self.line);
                    let part = self.begin(&line[..line.len() - LINE_END.len()])?;
                    line.clear();
                    self.line = line;
                    part
                }
            };
            if let Some(frame) = part.and_then(|part| self.fold(part)) {
                (self.items, self.kept) = (0, 0);
                return Ok(Some(frame));
            }
        }
    }

    /// Consumes all or part of a line. Returns whether the line is complete.
    fn take_line(&mut self, input: &mut &[u8]) -> Result<bool, Garbage> {
        let Some(&first) = self.line.first().or(input.first()) else { return Ok(false) };
        let end = input.iter().position(|&byte| byte == b'\n').map(|end| end + 1);
        let (here, rest) = input.split_at(end.unwrap_or(input.len()));
        let is_long = self.line.len() + here.len() > MAX_LINE;
        if is_long || !b"+-:$*%~>|_,#(=!".contains(&first) {
            return Err(Garbage::begins(&self.line, input));
        }
        self.line.extend_from_slice(here);
        *input = rest;
        if end.is_some() && !self.line.ends_with(LINE_END) {
            return Err(Garbage::begins(&self.line, b""));
        }
        Ok(end.is_some())
    }

    /// Parses a line, which is a frame or begins one.
    fn begin(&mut self, line: &[u8]) -> Result<Option<Frame>, Garbage> {
        let Some((&kind, text)) = line.split_first() else {
            return Err(Garbage::begins(line, b""));
        };
        Ok(Some(match kind {
            b'+' if text == b"OK" => Frame::Ok,
            b'+' | b',' | b'#' | b'(' => Frame::Line(self.keep_line(text)?),
            b'-' => Frame::Error(self.keep_line(text)?),
            b'_' if text.is_empty() => Frame::Null,
            b':' => Frame::Integer(number(text).ok_or_else(|| Garbage::begins(line, b""))?),
            // Null in RESP2.
            b'$' | b'*' if text == b"-1" => Frame::Null,
            b'$' | b'=' | b'!' => {
                let size = length(text, MAX_BULK).ok_or_else(|| Garbage::begins(line, b""))?;
                let data = self.make_room(size).map(|size| Vec::with_capacity(size.min(1 << 12)));
                self.bulk = Some(Bulk { kind, size, left: size, data, ended: 0 });
                return Ok(None);
            }
            _ => return self.open(kind, text).ok_or_else(|| Garbage::begins(line, b"")),
        }))
    }

    /// Counts a bulk string of `size` bytes against the size limits. Returns `None` if it must be skipped.
    fn make_room(&mut self, size: u64) -> Option<usize> {
        let size = usize::try_from(size).ok().filter(|&size| size <= self.max_bulk)?;
        self.kept = self.kept.checked_add(size).filter(|&kept| kept <= self.max_frame)?;
        Some(size)
    }

    fn keep_line(&mut self, text: &[u8]) -> Result<Vec<u8>, Garbage> {
        self.kept = self.kept.saturating_add(text.len());
        if self.kept > self.max_frame && !self.open.is_empty() {
            return Err(Garbage(format!(
                "a reply has lines of more than {} bytes",
                self.max_frame
            )));
        }
        Ok(text.to_vec())
    }

    /// Begins an aggregate, or returns an empty one.
    fn open(&mut self, kind: u8, text: &[u8]) -> Option<Option<Frame>> {
        let pairs = matches!(kind, b'%' | b'|');
        let left =
            usize::try_from(length(text, MAX_ITEMS as u64)?).ok()? * if pairs { 2 } else { 1 };
        self.items += left;
        if self.items > MAX_ITEMS || self.open.len() == DEEPEST || kind == b'_' {
            return None;
        }
        let aggregate = Aggregate { kind, left, items: Vec::with_capacity(left.min(64)) };
        if left == 0 {
            return Some(aggregate.frame());
        }
        self.open.push(aggregate);
        Some(None)
    }

    /// Adds a part to the innermost aggregate. Returns the frame if that completes it.
    fn fold(&mut self, mut part: Frame) -> Option<Frame> {
        loop {
            let Some(aggregate) = self.open.last_mut() else { return Some(part) };
            aggregate.items.push(part);
            aggregate.left -= 1;
            if aggregate.left > 0 {
                return None;
            }
            part = self.open.pop().and_then(Aggregate::frame)?;
        }
    }
}

impl Bulk {
    /// Consumes bulk string data. Returns whether the string is complete.
    fn take(&mut self, input: &mut &[u8]) -> Result<bool, Garbage> {
        let here = usize::try_from(self.left).unwrap_or(usize::MAX).min(input.len());
        let (here, rest) = input.split_at(here);
        self.left -= here.len() as u64;
        *input = rest;
        if let Some(data) = &mut self.data {
            data.extend_from_slice(here);
        }
        while self.left == 0 && self.ended < LINE_END.len() {
            let Some((&byte, rest)) = input.split_first() else { return Ok(false) };
            if byte != LINE_END[self.ended] {
                return Err(Garbage(format!("{} bytes were announced, and more came", self.size)));
            }
            self.ended += 1;
            *input = rest;
        }
        Ok(self.left == 0)
    }

    fn frame(self) -> Result<Frame, Garbage> {
        let Some(data) = self.data else {
            return Ok(Frame::TooLarge(usize::try_from(self.size).unwrap_or(usize::MAX)));
        };
        Ok(match self.kind {
            b'!' => Frame::Error(data),
            // The first four bytes are the format of the text.
            b'=' if data.get(3) == Some(&b':') => Frame::Bulk(data[4..].to_vec()),
            b'=' => return Err(Garbage::begins(b"=", &data)),
            _ => Frame::Bulk(data),
        })
    }
}

impl Aggregate {
    /// The frame of a complete aggregate; `None` for an attribute, which is ignored.
    fn frame(self) -> Option<Frame> {
        match self.kind {
            b'%' => Some(Frame::Map(self.items)),
            b'>' => Some(Frame::Push(self.items)),
            b'|' => None,
            _ => Some(Frame::Array(self.items)),
        }
    }
}

impl Garbage {
    /// Shows the beginning of the data, which often reveals the kind of server.
    fn begins(one: &[u8], other: &[u8]) -> Self {
        let begin: Vec<u8> = one.iter().chain(other).copied().take(40).collect();
        Self(format!("it begins with \"{}\"", begin.escape_ascii()))
    }
}

fn number(text: &[u8]) -> Option<i64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn length(text: &[u8], max_frame: u64) -> Option<u64> {
    // Check for digits first, because `parse` would accept a sign.
    if !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok().filter(|&length| length <= max_frame)
}
