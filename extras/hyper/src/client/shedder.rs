//! Closes the sockets that no request waits for, when file descriptors run out.
//!
//! Each host that is off or slow can hold a socket in the background, beyond any limit that the
//! caller puts on its requests. Those sockets must not be the reason that a request fails.

use std::error::Error;
use std::iter::successors;
use std::sync::Arc;
use std::time::Duration;
use std::{io, mem};

use mtaio::__private::LogLimit;
use mtaio::{CancellationToken, with_causes};
use mtaio_runtime::{DynNetwork, Runtime, RuntimeExt};
use parking_lot::Mutex;

/// `ENFILE` for the system, and `EMFILE` for the process.
///
/// glibc's name lookup reports either as `EBUSY`, but on some systems it reports an unknown host in
/// the same way. The adapters' `dial` tells them apart.
#[cfg(not(windows))]
const OUT_OF_FILES: &[i32] = &[23, 24];

/// `ERROR_TOO_MANY_OPEN_FILES` and `WSAEMFILE` for the process, and `WSAENOBUFS` for the system.
#[cfg(windows)]
const OUT_OF_FILES: &[i32] = &[4, 10_024, 10_055];

/// A `connector`'s error can be its own source.
const MAX_CAUSES: usize = 32;

/// The time that background tasks get to close their sockets.
const CLOSE_TIME: Duration = Duration::from_millis(10);

const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// Shared by all pools of a client.
pub(super) struct Shedder {
    /// Cancelled and replaced by each shortage.
    token: Mutex<CancellationToken>,
    warnings: Mutex<LogLimit>,
}

impl Shedder {
    pub(super) fn new() -> Self {
        Self { token: Mutex::default(), warnings: Mutex::new(LogLimit::new(WARNING_INTERVAL)) }
    }

    /// Returns a token that the next shortage cancels.
    pub(super) fn token(&self) -> CancellationToken {
        self.token.lock().clone()
    }

    /// Closes the background sockets because of `error`, and gives their tasks time to do so.
    pub(super) async fn shed(&self, rt: &DynNetwork, error: io::Error) {
        let now = rt.now();
        if self.warnings.lock().admits(now) {
            let error = with_causes(&error);
            tracing::warn!(target: "mtaio::hyper", error, "out of file descriptors, so the client closes its background connections");
        }

        let token = mem::take(&mut *self.token.lock());
        token.cancel();
        rt.sleep(CLOSE_TIME).await;
    }
}

/// Whether `error` or one of its causes is "too many open files", which has no `ErrorKind`.
pub(super) fn is_out_of_files(error: &io::Error) -> bool {
    let causes = successors(Some(error as &dyn Error), |&cause| match as_io(cause) {
        // Its `source` skips the error that it wraps.
        Some(wrapper) => Some(wrapper.get_ref()? as &dyn Error),
        None => cause.source(),
    });
    let mut codes = causes.take(MAX_CAUSES).filter_map(|cause| as_io(cause)?.raw_os_error());
    codes.any(|code| OUT_OF_FILES.contains(&code))
}

fn as_io<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a io::Error> {
    error.downcast_ref().or_else(|| error.downcast_ref().map(Arc::<io::Error>::as_ref))
}
