//! Runs the shop on tokio, with its jobs in a file. The guide's page "A service" explains it.
//!
//! ```text
//! cargo run -p shop --bin fake_vendor
//! VENDOR_URL=http://127.0.0.1:8081 ADMIN_PASSWORD=<secret> cargo run -p shop
//! ```

use std::env;

use anyhow::{Context, Result};
use mtaio::cache::MemoryNode;
use mtaio_jobs::FileStore;
use shop::Config;

fn main() -> Result<()> {
    tracing_subscriber::fmt::init();
    let config = Config {
        listen: env::var("LISTEN").unwrap_or("127.0.0.1:8080".into()),
        admin_listen: env::var("ADMIN_LISTEN").unwrap_or("127.0.0.1:9090".into()),
        admin_password: env::var("ADMIN_PASSWORD").context("can't read ADMIN_PASSWORD")?,
        vendor_url: env::var("VENDOR_URL").context("can't read VENDOR_URL")?,
    };

    mtaio_tokio::block_on(async |rt| {
        let store = FileStore::open("jobs.db")?;
        let node = MemoryNode::new(&rt, 64 << 20)?;
        shop::serve(rt, config, store, node, mtaio_tokio::shutdown_signal()?).await
    })?
}
