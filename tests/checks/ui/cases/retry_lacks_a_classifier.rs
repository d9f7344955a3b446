//! A retry's builder names no classifier. The message lists the choices.

use mtaio::Runtime;
use mtaio::policy::Retry;

async fn fetch_price() -> anyhow::Result<u32> {
    Ok(4)
}

fn price(rt: &impl Runtime) {
    let retry = Retry::builder().max_attempts(5).build().unwrap();
    let _ = retry.run(rt, |_| fetch_price());
}

fn main() {}
