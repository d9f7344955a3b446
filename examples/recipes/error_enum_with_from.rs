// Maps timeouts to a variant of an enum that also has a `From` for another crate's error. It needs
// thiserror.
//
// This enum can't be cloned, so behind a cache, each of its variants arrives inside `Other`.

use std::assert_matches;
use std::{future::pending, io, time::Duration};

use mtaio::time::timeout;
use mtaio_tokio::Tokio;

#[derive(Debug, thiserror::Error)]
enum AppError {
    #[error("timed out")]
    TimedOut,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Other(mtaio::Error),
}

impl From<mtaio::Error> for AppError {
    fn from(error: mtaio::Error) -> Self {
        if mtaio::error::is_timed_out(&error) { Self::TimedOut } else { Self::Other(error) }
    }
}

async fn slow_read(rt: &Tokio) -> Result<u32, AppError> {
    let read = pending::<io::Result<u32>>();
    Ok(timeout(rt, Duration::from_millis(10), read).await.map_err(mtaio::Error::from)??)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    assert_matches!(slow_read(&Tokio::current()?).await, Err(AppError::TimedOut));
    Ok(())
}
