//! The first program of "Jobs", which exits once its job has ended.

use super::simulated::{Current, Open, Process, call, mtaio_jobs, mtaio_tokio, simulate};
use crate::support::{Fault, Service, tracing_subscriber};

recipe!("docs/jobs/jobs.md#usage", greet);

const MAILER: Service = Service("mailer");

async fn greet(_job: Job<Welcome>, _context: ()) -> anyhow::Result<()> {
    call(MAILER, 0).await
}

#[test]
fn it_succeeds_after_attempts_that_hang_or_fail() {
    simulate(async || {
        MAILER.inject(Fault::Hang, 1..=1);
        MAILER.inject(Fault::Fail, 2..=2);
        Process::start("shop", main()).exit().await?;
        assert_eq!(MAILER.succeeded().len(), 1);
        Ok(())
    });
}

#[test]
fn it_fails_if_its_job_dies() {
    simulate(async || {
        MAILER.start_incident(Fault::Reject);
        let error = Process::start("shop", main()).exit().await.unwrap_err();
        assert!(error.to_string().contains("1 jobs have died"), "{error}");
        Ok(())
    });
}
