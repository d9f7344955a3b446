use mtaio::time::Elapsed;

use crate::support::{Fault, Service, call, elapsed, simulate};

example!("adaptive_limit");

const DATABASE: Service = Service("database");
const INDEX: Service = Service("search index");

/// The batches of an overload, and of the idle time after it.
const PHASE: usize = 20;

/// The database has two overloads, while the index has a steady load for longer than both.
fn loads(resource: &str) -> Vec<f64> {
    let incident = [[0.95; PHASE], [0.1; PHASE]].concat();
    if resource == DATABASE.0 { incident.repeat(2) } else { vec![0.6; 700] }
}

async fn write_row(resource: &str) -> anyhow::Result<()> {
    let service = if resource == DATABASE.0 { DATABASE } else { INDEX };
    call(service, elapsed().as_micros() as u64).await
}

/// The rows per second within each batch.
fn rates(service: Service) -> Vec<u64> {
    let rate = |times: &[u64; BATCH_SIZE as usize]| {
        let seconds = (times[times.len() - 1] - times[0]) as f64 / 1e6;
        ((times.len() - 1) as f64 / seconds).round() as u64
    };
    service.succeeded().as_chunks().0.iter().map(rate).collect()
}

#[test]
fn the_rate_falls_in_each_overload_and_recovers_after_it() {
    simulate(async |rt| {
        run(rt).await.unwrap();
        let at_the_end = rates(DATABASE).into_iter().skip(PHASE - 1).step_by(PHASE);
        assert_eq!(at_the_end.collect::<Vec<_>>(), [5, 200, 5, 200]);
    });
}

#[test]
fn the_load_of_one_resource_does_not_affect_the_other() {
    simulate(async |rt| {
        run(rt).await.unwrap();
        assert!(INDEX.succeeded().last() > DATABASE.succeeded().last(), "both should overlap");
        assert_eq!(rates(INDEX), [100; 700]);
    });
}

#[test]
fn a_failed_write_is_reported_and_does_not_stop_the_other_backfill() {
    simulate(async |rt| {
        DATABASE.inject(Fault::Fail, 15..=15);
        assert_eq!(run(rt).await.unwrap_err().to_string(), "database is down");
        assert_eq!(rates(INDEX).len(), 700);
    });
}

#[test]
fn a_write_that_hangs_is_reported_and_does_not_stop_the_other_backfill() {
    simulate(async |rt| {
        DATABASE.inject(Fault::Hang, 15..=15);
        assert!(run(rt).await.unwrap_err().is::<Elapsed>());
        assert_eq!(rates(INDEX).len(), 700);
    });
}
