//! Warns about callbacks whose errors would otherwise be lost without a trace.

use std::any::type_name;

/// Logs a warning if `T`, the output that `method` discards, is a `Result`. `advice` says what to
/// do instead.
///
/// Call this where the callback is registered, not where it runs, so that it warns only once.
pub(crate) fn warn_if_result<T>(method: &str, advice: &str) {
    if super::IS_ON && can_fail(type_name::<T>()) {
        super::result_discarded(method, advice);
    }
}

/// Stable Rust can't specialize on a type, so this goes by its name. The format of names is
/// unspecified, but a mismatch only costs the warning.
fn can_fail(output: &str) -> bool {
    let result = type_name::<Result<(), ()>>();
    output.split('<').next() == result.split('<').next() && !output.ends_with("::Infallible>")
}
