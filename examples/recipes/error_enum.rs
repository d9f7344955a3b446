// Maps timeouts and rejections to the variants of your own enum, in one `From` impl. Then
// `flatten_err()` returns your enum, and a plain `?` converts every other error of mtaio. It needs
// thiserror.

use mtaio::TtlCache;
use mtaio::error::{FlattenErr, find_cause, is_rejected, is_timed_out};
use mtaio::policy::{Policy, give_up_if};
use mtaio_tokio::Tokio;

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{self:?}")]
enum AppError {
    NotFound,
    TimedOut,
    Busy,
    Internal(String),
}

impl<E: Into<mtaio::Error>> From<E> for AppError {
    fn from(error: E) -> Self {
        let error = error.into();
        match find_cause::<Self>(&error) {
            Some(own) => own.clone(), // A cache or a batcher shares it among its callers.
            None if is_timed_out(&error) => Self::TimedOut,
            None if is_rejected(&error) => Self::Busy,
            None => Self::Internal(format!("{error:#}")),
        }
    }
}

fn policy(rt: &Tokio) -> Policy<AppError> {
    let classify = give_up_if(|error: &AppError| *error == AppError::NotFound);
    Policy::standard(rt, classify)
}

async fn price(
    cache: &TtlCache<u64, u32>,
    policy: &Policy<AppError>,
    id: u64,
) -> Result<u32, AppError> {
    let load = async || policy.run(|_attempt| query(id)).await.flatten_err();
    Ok(cache.get_or_load(&id, load).await.flatten_err()?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let cache = TtlCache::new(&rt, 100)?;
    assert_eq!(price(&cache, &policy(&rt), 7).await, Err(AppError::NotFound));
    Ok(())
}

/// Your database.
async fn query(_id: u64) -> Result<u32, AppError> {
    Err(AppError::NotFound)
}
