use std::fs::File;
use std::io::{self, Read, Seek};
use std::sync::Arc;

use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

/// The maximum line length, in bytes. Longer lines are truncated to bound memory use.
pub(super) const MAX_LINE: usize = 64 * 1024;

/// The text of a file, read in chunks. Line endings are normalized to `\n`.
pub(super) struct Text {
    file: Arc<File>,
    /// Decodes UTF-16 with a byte-order mark, and passes everything else through.
    input: DecodeReaderBytes<Arc<File>, Vec<u8>>,
    has_ended: bool,
    piece: Vec<u8>,
    /// Where the unread text begins in the chunk.
    start: usize,
    /// The number of the next line, from 1.
    line: u64,
    /// The length of the last line in the chunk.
    line_length: usize,
    /// The last byte of the file that was read into the chunk.
    last: u8,
}

impl Text {
    pub(super) fn new(file: File) -> Self {
        let file = Arc::new(file);
        let mut decoder = DecodeReaderBytesBuilder::new();
        let input = decoder.utf8_passthru(true).strip_bom(true).build(Arc::clone(&file));
        let piece = Vec::new();
        Self { file, input, has_ended: false, piece, start: 0, line: 1, line_length: 0, last: 0 }
    }

    /// The unread text: at least two maximum-length lines, or the rest of the file.
    pub(super) fn peek(&mut self) -> io::Result<&[u8]> {
        while !self.has_ended && self.piece.len() - self.start < 2 * MAX_LINE {
            self.piece.drain(..self.start);
            self.start = 0;
            let mut bytes = Vec::with_capacity(MAX_LINE);
            self.input.by_ref().take(MAX_LINE as u64).read_to_end(&mut bytes)?;
            self.has_ended = bytes.is_empty();
            bytes.into_iter().for_each(|byte| self.push(byte));
        }
        Ok(&self.piece[self.start..])
    }

    /// Skips `length` bytes of the unread text.
    pub(super) fn skip(&mut self, length: usize) {
        let skipped = &self.piece[self.start..][..length];
        self.line += skipped.iter().filter(|byte| **byte == b'\n').count() as u64;
        self.start += length;
    }

    /// The number of the next line, from 1.
    pub(super) const fn line(&self) -> u64 {
        self.line
    }

    /// The fraction of the file that has been read, from 0 to 1.
    pub(super) fn part_read(&self) -> f64 {
        let length = self.file.metadata().map_or(0, |metadata| metadata.len());
        let position = self.file.as_ref().stream_position().unwrap_or(length);
        if length == 0 { 1.0 } else { position as f64 / length as f64 }
    }

    fn push(&mut self, byte: u8) {
        match byte {
            b'\n' if self.last == b'\r' => {}
            b'\n' | b'\r' => {
                self.piece.push(b'\n');
                self.line_length = 0;
            }
            _ if self.line_length > MAX_LINE => {}
            _ => {
                self.piece.push(byte);
                self.line_length += 1;
            }
        }
        self.last = byte;
    }
}
