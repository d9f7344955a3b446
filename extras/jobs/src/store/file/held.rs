use std::io::{self, ErrorKind};

use redb::{BackendError, StorageBackend};

/// Changes to a file that are held in memory, in the order in which redb made them.
///
/// Every read scans them, which suits the few pages that redb writes while it opens or closes.
#[derive(Debug, Default)]
pub(super) struct HeldWrites(Vec<Change>);

#[derive(Debug)]
pub(super) enum Change {
    Write { offset: u64, data: Vec<u8> },
    SetLen(u64),
    Sync,
}

impl HeldWrites {
    pub(super) fn push(&mut self, change: Change) {
        self.0.push(change);
    }

    /// Returns the length that `file` has with the changes.
    pub(super) fn len(&self, file: &dyn StorageBackend) -> Result<u64, BackendError> {
        Ok(self.0.iter().fold(file.len()?, |len, change| match change {
            Change::Write { offset, data } => len.max(offset + data.len() as u64),
            Change::SetLen(len) => *len,
            Change::Sync => len,
        }))
    }

    /// Reads the bytes that `file` has with the changes.
    pub(super) fn read(
        &self,
        file: &dyn StorageBackend,
        start: u64,
        out: &mut [u8],
    ) -> Result<(), BackendError> {
        let end = start.saturating_add(out.len() as u64);
        if end > self.len(file)? {
            return Err(io::Error::from(ErrorKind::UnexpectedEof).into());
        }
        let index = |offset: u64| (offset.clamp(start, end) - start) as usize;

        let (stored, added) = out.split_at_mut(index(file.len()?));
        added.fill(0);
        if !stored.is_empty() {
            file.read(start, stored)?;
        }

        for change in &self.0 {
            match change {
                Change::Write { offset, data } => {
                    let overlap = &mut out[index(*offset)..index(offset + data.len() as u64)];
                    let data = data.iter().skip(start.saturating_sub(*offset) as usize);
                    overlap.iter_mut().zip(data).for_each(|(byte, written)| *byte = *written);
                }
                Change::SetLen(len) => out[index(*len)..].fill(0),
                Change::Sync => {}
            }
        }
        Ok(())
    }

    /// Makes the changes. The syncs keep their places, so a crash is as harmless as redb intends.
    pub(super) fn apply(self, file: &dyn StorageBackend) -> Result<(), BackendError> {
        self.0.into_iter().try_for_each(|change| match change {
            Change::Write { offset, data } => file.write(offset, &data),
            Change::SetLen(len) => file.set_len(len),
            Change::Sync => file.sync_data(),
        })
    }
}

#[cfg(test)]
mod tests {
    use redb::StorageBackend;
    use redb::backends::InMemoryBackend;

    use super::{Change, HeldWrites};

    #[test]
    fn every_read_sees_the_changes_before_the_file_has_them() {
        const CHANGED: &[u8] = b"aXYZ\0\0\0\0Q\0";
        let file = InMemoryBackend::new();
        file.set_len(6).unwrap();
        file.write(0, b"abcdef").unwrap();
        let contents = || {
            let mut bytes = vec![0; file.len().unwrap() as usize];
            file.read(0, &mut bytes).unwrap();
            bytes
        };

        let mut held = HeldWrites::default();
        held.push(Change::Write { offset: 1, data: b"XYZW".to_vec() });
        held.push(Change::SetLen(4));
        held.push(Change::Sync);
        held.push(Change::SetLen(10));
        held.push(Change::Write { offset: 8, data: b"Q".to_vec() });

        for start in 0..=CHANGED.len() {
            for end in start..=CHANGED.len() + 1 {
                let mut out = vec![b'?'; end - start];
                let read = held.read(&file, start as u64, &mut out).map(|()| &out[..]);
                assert_eq!(read.ok(), CHANGED.get(start..end), "{start}..{end}");
            }
        }
        assert_eq!(contents(), b"abcdef");

        held.apply(&file).unwrap();
        assert_eq!(contents(), CHANGED);
    }
}
