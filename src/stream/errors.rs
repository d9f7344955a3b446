//! Keeps the operators that drop items from dropping errors.

use std::any::type_name;
use std::convert::Infallible;

use crate::config::{ConfigError, check};

/// Recognizes the items that a throttling operator must pass on.
pub(super) type IsError<T> = fn(&T) -> bool;

/// Returns the test for errors that the user has chosen, or rejects `Result`s if there is none.
pub(super) fn check_throttled<T>(is_error: Option<IsError<T>>) -> Result<IsError<T>, ConfigError> {
    let expected = "no `Result`, since this operator would drop errors: call `pass_errors()` \
        after `timed`, or wrap the items in another type";
    let item = type_name::<T>();
    check(is_error.is_some() || !can_fail(item), "item", item, expected)?;
    Ok(is_error.unwrap_or(|_| false))
}

/// Rejects `Result`s for windows that have gaps between them.
pub(super) fn check_gaps<T>(has_gaps: bool) -> Result<(), ConfigError> {
    let expected = "no `Result`, since errors between two windows would be dropped: handle the \
        errors first, or wrap the items in another type";
    let item = type_name::<T>();
    check(!has_gaps || !can_fail(item), "item", item, expected)
}

/// Returns whether the type with this name is a `Result` that can be an error.
///
/// Stable Rust can't specialize on a type, so this goes by its name. The format of names is
/// unspecified, so the name is compared with that of another `Result`.
pub(crate) fn can_fail(name: &str) -> bool {
    let result = type_name::<Result<(), Infallible>>();
    let never = result.trim_start_matches(|c| c != ',');
    name.split('<').next() == result.split('<').next() && !name.ends_with(never)
}
