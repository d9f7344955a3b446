use std::io;

/// A writer that counts the bytes it is given, and stores no more than `max` of them.
pub(super) struct Capped<'a> {
    bytes: &'a mut Vec<u8>,
    max: usize,
    pub(super) size: usize,
}

impl<'a> Capped<'a> {
    pub(super) const fn new(bytes: &'a mut Vec<u8>, max: usize) -> Self {
        Self { bytes, max, size: 0 }
    }

    pub(super) fn append(&mut self, more: &[u8]) {
        self.size = self.size.saturating_add(more.len());
        if !self.has_overflowed() {
            self.bytes.extend_from_slice(more);
        }
    }

    pub(super) const fn has_overflowed(&self) -> bool {
        self.size > self.max
    }
}

impl io::Write for Capped<'_> {
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        self.append(more);
        if self.has_overflowed() { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(more.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
