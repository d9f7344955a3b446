//! A breaker gets an error that isn't a `std::error::Error`. The message names `run_with`.

use mtaio::policy::CircuitBreaker;

async fn fetch_price() -> Result<u32, u16> {
    Err(404)
}

fn price(breaker: &CircuitBreaker) {
    let _ = breaker.run(fetch_price());
}

fn main() {}
