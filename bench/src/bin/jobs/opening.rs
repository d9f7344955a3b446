//! How long a job file takes to open.

use std::time::Instant;
use std::{fs, io};

use mtaio_bench::system::TempFolder;
use mtaio_jobs::FileStore;

use crate::load::{Shape, fill};
use crate::store::queue;
use crate::table::Row;
use crate::{Options, Outcome};

pub(crate) async fn file(options: &Options) -> Outcome<Vec<Row>> {
    Ok(vec![
        with_jobs(options, 20_000, "ms with 20,000 jobs").await?,
        with_jobs(options, 1_000_000, "ms with 1,000,000 jobs").await?,
    ])
}

async fn with_jobs(options: &Options, jobs: u64, measure: &str) -> Outcome<Row> {
    const BATCH: u64 = 10_000;

    let folder = TempFolder::new()?;
    let path = folder.0.join("jobs");
    let filled = queue(FileStore::open(&path)?)?;
    for _ in 0..jobs / BATCH {
        fill(&filled, BATCH, Shape::Plain).await?;
    }
    drop(filled);

    let round = async |side: usize| {
        let began = Instant::now();
        // The store is closed after the clock is read.
        let _store = if side == 0 {
            Some(FileStore::open(&path)?)
        } else {
            io::copy(&mut fs::File::open(&path)?, &mut io::sink())?;
            None
        };
        Ok(began.elapsed().as_secs_f64() * 1e3)
    };
    let [opened, read] = options.rounds(round).await?;
    Ok(Row::new(measure, opened).against("reading the file", read))
}
