//! Callers get their own errors back, with their causes and their meaning.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

mod application;
mod causes;
mod compiler;
mod conversions;
mod first_policy;
mod flatten;
mod inspect;
mod opaque;

use std::error::Error;
use std::io;
use std::iter::successors;

type BoxError = Box<dyn Error + Send + Sync>;

const ROOT_CAUSE: &str = "no row with id 7";

/// An error whose message leaves out its cause, as most do.
#[derive(Debug, thiserror::Error)]
#[error("no such item")]
struct NotFound(#[source] io::Error);

fn not_found() -> NotFound {
    NotFound(io::Error::other(ROOT_CAUSE))
}

#[derive(Debug, thiserror::Error)]
enum ShopError {
    #[error("the lookup failed")]
    NotFound(#[from] NotFound),
    #[error(transparent)]
    Mtaio(#[from] mtaio::Error),
}

fn is_not_found(error: &(dyn Error + 'static)) -> bool {
    successors(Some(error), |error| (*error).source()).any(|error| error.is::<NotFound>())
}
