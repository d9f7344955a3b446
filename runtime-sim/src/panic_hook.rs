use std::cell::RefCell;
use std::mem::DropGuard;
use std::panic::{self, PanicHookInfo};
use std::sync::Once;

thread_local! {
    /// The panics that were not printed. `None` while this thread prints its panics.
    static QUIET: RefCell<Option<Vec<Origin>>> = const { RefCell::new(None) };
}

/// The source of a panic, which only a panic hook can see.
pub(crate) struct Origin {
    /// The first line of the message.
    pub(crate) summary: String,
    /// The place in the source, as `file:line:column`.
    pub(crate) location: String,
}

/// Calls `f` without printing this thread's panics, and returns their origins. Shrinking reruns a
/// failure many times after it has been printed once.
///
/// The first call installs a panic hook that wraps the current one, and never removes it. Hooks are process-wide, so
/// tests on different threads could not safely install and remove them. If the program replaces the
/// hook later, no origins are returned.
pub(crate) fn without_output<T>(f: impl FnOnce() -> T) -> (T, Vec<Origin>) {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !record(info) {
                hook(info);
            }
        }));
    });

    let outer = QUIET.replace(Some(Vec::new()));
    let _restore = DropGuard::new(outer, |outer| QUIET.set(outer));
    let output = f();
    (output, QUIET.take().unwrap_or_default())
}

/// Records a panic if this thread is quiet, and returns whether it is.
fn record(info: &PanicHookInfo<'_>) -> bool {
    let recorded = QUIET.try_with(|quiet| {
        let mut quiet = quiet.borrow_mut();
        quiet.as_mut().map(|origins| origins.extend(Origin::of(info))).is_some()
    });
    recorded.unwrap_or(false)
}

impl Origin {
    fn of(info: &PanicHookInfo<'_>) -> Option<Self> {
        let payload = info.payload();
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        let message = formatted.or_else(|| payload.downcast_ref::<&str>().copied());

        let summary = message.and_then(|message| message.lines().next()).unwrap_or_default();
        Some(Self { summary: summary.to_owned(), location: info.location()?.to_string() })
    }
}
