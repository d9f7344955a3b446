//! An import whose connections are closed asynchronously and in reverse order, whether it succeeds,
//! fails, hangs or panics.
//!
//! ```text
//! cargo run --example resource_scope -- --runtime smol
//! ```

mod common;

use std::io;
use std::time::Duration;

use anyhow::Context;
use mtaio::error::FlattenErr;
use mtaio::scope::AsyncClose;
use mtaio::time::timeout;
use mtaio::{ResourceScope, Runtime};

/// A connection whose shutdown must be awaited, which `Drop` can't do.
struct Connection {
    server: &'static str,
}

impl Connection {
    async fn open(server: &'static str) -> io::Result<Self> {
        request(server, "connect").await?;
        Ok(Self { server })
    }

    async fn send(&mut self, command: &str) -> io::Result<()> {
        request(self.server, command).await
    }
}

impl AsyncClose for Connection {
    type Error = io::Error;

    async fn close(self) -> io::Result<()> {
        request(self.server, "close").await
    }
}

/// Stands in for a round trip to a server.
async fn request(server: &str, command: &str) -> io::Result<()> {
    println!("  {server}: {command}");
    Ok(())
}

async fn import_order(rt: &impl Runtime, quantity: &str) -> anyhow::Result<()> {
    let import = async |scope: &ResourceScope| {
        let mut database = scope.add("database", Connection::open("database").await?);
        let mut mail = scope.add("mail", Connection::open("mail server").await?);

        let quantity: u32 = quantity.parse().context("the quantity is not a number")?;
        database.send(&format!("insert an order for {quantity} items")).await?;
        mail.send("send the confirmation").await?;
        anyhow::Ok(())
    };

    // `close_within` limits only the closing, so the import needs its own timeout.
    let scope = ResourceScope::new(rt).close_within(Duration::from_secs(30))?;
    let limit = Duration::from_mins(1);
    let outcome = scope.run(async |scope| timeout(rt, limit, import(scope)).await?);

    // The import's error, or else the scope's, such as a failure to close.
    outcome.await.into_result().flatten_err()
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    for quantity in ["3", "three"] {
        println!("importing an order with the quantity {quantity:?}");
        match import_order(&rt, quantity).await {
            Ok(()) => println!("  the import succeeded"),
            Err(error) => println!("  the import failed: {error}"),
        }
    }
    Ok(())
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
