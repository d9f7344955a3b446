//! Adds up the counters of disks or network interfaces, which come and go.

use std::collections::BTreeMap;
use std::ffi::OsString;

use mtaio::monitor::Io;

/// The traffic of all devices. It neither drops when one is unplugged, nor jumps when one appears.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    total: Io,
    /// The counters of each device at the previous reading.
    last: Option<BTreeMap<OsString, Io>>,
}

impl Traffic {
    pub(super) fn advance(&mut self, mut devices: BTreeMap<OsString, Io>) -> Io {
        for (name, now) in &mut devices {
            let before = match &self.last {
                Some(last) => *last.get(name).unwrap_or(now),
                None => Io::default(),
            };
            self.total.read += growth(before.read, &mut now.read);
            self.total.written += growth(before.written, &mut now.written);
        }
        self.last = Some(devices);
        self.total
    }
}

/// `sysinfo` reports 0 for a counter that it can't read. That keeps its old value, or the next
/// reading would count all traffic since the boot again.
const fn growth(before: u64, now: &mut u64) -> u64 {
    if *now == 0 {
        *now = before;
    }
    now.saturating_sub(before)
}
