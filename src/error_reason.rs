//! Lets the errors of mtaio's other crates say that they are timeouts or rejections.

pub use crate::retryable::verdict::{Reason, copy_error};
