//! The numbers and strings that row values consist of. Any change here is a format change.

use super::{Priority, StoreError};

/// Writes a number as LEB128: 7 bits per byte, least significant first.
pub(super) fn put_number(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

pub(super) fn put_numbers(bytes: &mut Vec<u8>, numbers: &[u64]) {
    for number in numbers {
        put_number(bytes, *number);
    }
}

/// Writes a string as its length plus 1, followed by its bytes. `None` is written as 0.
pub(super) fn put_text(bytes: &mut Vec<u8>, text: Option<&str>) {
    put_number(bytes, text.map_or(0, |text| text.len() as u64 + 1));
    bytes.extend(text.unwrap_or_default().as_bytes());
}

/// The number under which a priority is stored. It is also its index in arrays with one value per priority.
pub(super) const fn rank(priority: Priority) -> usize {
    match priority {
        Priority::High => 0,
        Priority::Normal => 1,
        Priority::Low => 2,
    }
}

/// All priorities, by [`rank`].
pub(super) const PRIORITIES: [Priority; 3] = [Priority::High, Priority::Normal, Priority::Low];

/// Reads fields one after the other.
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn number(&mut self) -> Result<u64, StoreError> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self.0.split_first().ok_or_else(truncated)?;
            self.0 = rest;
            number |= u64::from(byte & 0x7F) << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(StoreError::damaged("a row contains a varint that is too long"))
    }

    pub(super) fn numbers<const N: usize>(&mut self) -> Result<[u64; N], StoreError> {
        let mut numbers = [0; N];
        for number in &mut numbers {
            *number = self.number()?;
        }
        Ok(numbers)
    }

    pub(super) fn priority(&mut self) -> Result<Priority, StoreError> {
        let rank = self.number()?;
        let priority = usize::try_from(rank).ok().and_then(|rank| PRIORITIES.get(rank));
        priority.copied().ok_or_else(|| unknown("priority", rank))
    }

    pub(super) fn bytes(&mut self, length: u64) -> Result<&'a [u8], StoreError> {
        let length = usize::try_from(length).map_err(|_| truncated())?;
        let (bytes, rest) = self.0.split_at_checked(length).ok_or_else(truncated)?;
        self.0 = rest;
        Ok(bytes)
    }

    pub(super) fn text(&mut self) -> Result<Option<&'a str>, StoreError> {
        let Some(length) = self.number()?.checked_sub(1) else { return Ok(None) };
        utf8(self.bytes(length)?).map(Some)
    }
}

pub(super) fn utf8(bytes: &[u8]) -> Result<&str, StoreError> {
    std::str::from_utf8(bytes).map_err(|_| StoreError::damaged("a row contains invalid UTF-8"))
}

pub(super) fn unknown(what: &str, number: u64) -> StoreError {
    StoreError::damaged(format!("a row has the unknown {what} {number}"))
}

fn truncated() -> StoreError {
    StoreError::damaged("a row is truncated")
}
