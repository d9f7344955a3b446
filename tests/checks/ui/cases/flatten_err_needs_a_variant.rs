//! An error type that can't hold a timeout can't be flattened into.

use mtaio::error::FlattenErr;
use mtaio::policy::Policy;

enum ShopError {
    NotFound,
}

async fn price(policy: &Policy<ShopError>) -> Result<u32, ShopError> {
    policy.run(async |_| Err(ShopError::NotFound)).await.flatten_err()
}

fn main() {}
