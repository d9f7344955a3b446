use mtaio::cache::LayeredCache;

fn price_changed(prices: &LayeredCache<u32, u32>) {
    prices.invalidate(&7);
}

fn all_prices_changed(prices: &LayeredCache<u32, u32>) {
    prices.invalidate_all();
}

fn main() {}
