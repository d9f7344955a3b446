//! A pipeline that drops bot traffic and inserts the remaining page views in batches.
//!
//! ```text
//! cargo run --example batch_stage -- --runtime smol
//! ```

mod common;

use std::io;
use std::time::Duration;

use futures::stream;
use mtaio::Runtime;
use mtaio::pipeline::{Batch, pipeline};

struct PageView {
    path: &'static str,
    user_agent: &'static str,
}

const ACCESS_LOG: [PageView; 8] = [
    PageView { path: "/", user_agent: "Firefox" },
    PageView { path: "/pricing", user_agent: "Firefox" },
    PageView { path: "/robots.txt", user_agent: "Googlebot" },
    PageView { path: "/docs", user_agent: "Safari" },
    PageView { path: "/signup", user_agent: "Firefox" },
    PageView { path: "/blog", user_agent: "Chrome" },
    PageView { path: "/about", user_agent: "Chrome" },
    PageView { path: "/contact", user_agent: "Safari" },
];

/// Stands in for a multi-row `INSERT`.
async fn insert(views: Vec<PageView>) -> io::Result<()> {
    let paths: Vec<_> = views.iter().map(|view| view.path).collect();
    println!("inserting a batch of {}: {}", views.len(), paths.join(", "));
    Ok(())
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    let import = pipeline::<io::Error>()
        .filter(|view: &PageView| !view.user_agent.ends_with("bot"))
        // A batch is flushed when it is full, after a minute, or when the input ends.
        .batch(Batch::size(3).within(Duration::from_secs(60)), insert)
        .build()?;

    let (_, report) = import.run(&rt, stream::iter(ACCESS_LOG)).collect().await;
    let report = report.into_result()?;
    println!(
        "read {} page views, inserted {}, skipped {} from a bot",
        report.taken, report.delivered, report.filtered
    );
    Ok(())
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
