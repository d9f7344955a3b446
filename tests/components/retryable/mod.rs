//! Which errors are retryable.

#![allow(clippy::expect_used, reason = "a test may fail")]

mod wrapped;
