//! Keeps a run from dropping the errors in its outputs.

use std::any::type_name;

use crate::config::{ConfigError, check};
use crate::stream::can_fail;

/// Rejects outputs that are `Result`s, for a run that would drop them.
pub(crate) fn check_dropped_output<Out>() -> Result<(), ConfigError> {
    let expected = "no `Result`, since the run would drop its errors: add \
        `.then(async |result| result)` to fail at an error, or `.map(drop)` to ignore errors";
    let output = type_name::<Out>();
    check(!can_fail(output), "output", output, expected)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::io;

    use super::check_dropped_output;

    mod own {
        pub(super) struct Result;
    }

    #[test]
    fn only_a_result_that_can_fail_is_rejected() {
        assert!(check_dropped_output::<io::Result<()>>().is_err());
        assert!(check_dropped_output::<Result<Result<(), Infallible>, String>>().is_err());

        assert!(check_dropped_output::<()>().is_ok());
        assert!(check_dropped_output::<Result<u8, Infallible>>().is_ok());
        assert!(check_dropped_output::<own::Result>().is_ok());
    }
}
