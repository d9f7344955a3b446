//! The compiler can't infer the parameter of a callback, or the error of one that uses `?`.

use mtaio::pipeline::pipeline;

fn lengths() {
    let _ = pipeline::<anyhow::Error>().then(async |row| anyhow::Ok(row.len()));
}

fn numbers() {
    let _ = pipeline::<anyhow::Error>().then(async |row: String| Ok(row.parse::<u32>()?));
}

fn main() {}
