//! A library that enables only `policy` can still return its own errors.

use std::error::Error;

use mtaio::Runtime;
use mtaio::error::FlattenErr;
use mtaio::policy::{Policy, UnlessPermanent};

/// The library's error type.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// Parses `text` under the standard policy.
///
/// # Errors
///
/// If `text` isn't a number.
pub async fn parse(rt: &impl Runtime, text: &str) -> Result<u32, BoxError> {
    let policy = Policy::standard(rt, UnlessPermanent);
    policy.run(async |_| Ok::<_, BoxError>(text.parse()?)).await.flatten_err()
}
