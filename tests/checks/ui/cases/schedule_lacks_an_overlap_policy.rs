use mtaio::ConfigError;
use mtaio_jobs::{JobQueue, Schedule};

fn bill_every_hour(invoices: &JobQueue<u64>) -> Result<Schedule, ConfigError> {
    invoices.schedule("0 * * * *", "bill", |_| 0).start()
}

fn run_workers(jobs: &mtaio_jobs::Jobs, invoices: &JobQueue<u64>) {
    let _workers = jobs.workers(4, ()).schedule(invoices.schedule("0 * * * *", "bill", |_| 0));
}

fn main() {}
