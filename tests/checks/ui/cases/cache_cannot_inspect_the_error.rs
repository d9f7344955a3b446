//! A cache's loader returns an error that isn't a `std::error::Error`. The message says what to do.

use mtaio::TtlCache;

async fn fetch_price() -> Result<u32, u16> {
    Err(404)
}

fn price(prices: &TtlCache<u32, u32>) {
    let _ = prices.get_or_load(&7, fetch_price);
}

fn main() {}
