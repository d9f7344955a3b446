//! `retry` for `batch_each` resends only the items that failed.

use futures_util::stream;
use mtaio::Runtime;
use mtaio::pipeline::{Batch, pipeline};
use mtaio::policy::Verdict::{After, Again, Stop};
use mtaio::policy::{Retry, Verdict};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::Record;

/// Sends one batch, with a backoff of 100 ms. Each item fails with its listed errors, and then
/// succeeds. Returns the time and items of each call, and the delivered items.
fn send(
    errors: Vec<Vec<Verdict>>,
    panics_at: Option<usize>,
) -> (Vec<(u128, Vec<usize>)>, Vec<usize>) {
    Sim::run(0, |rt| async move {
        let count = errors.len();
        let calls = Record::default();
        let record = calls.clone();
        let clock = rt.clone();
        let began = rt.now();
        let write = async move |items: Vec<usize>| {
            let attempt = record.all().len();
            record.push(((clock.now() - began).as_millis(), items.clone()));
            assert_ne!(Some(attempt), panics_at, "on purpose");
            let result = |n: usize| errors[n].get(attempt).copied().map_or(Ok(n), Err);
            items.into_iter().map(result).collect::<Vec<_>>()
        };
        let retry = Retry::constant(ms(100)).classify(|error: &Verdict| *error);
        let writer = pipeline::<Verdict>()
            .batch_each(Batch::size(9), write)
            .retry(&rt, retry.build().expect("valid settings"))
            .skip(|_| true)
            .build()
            .expect("valid settings");

        let (out, report) = writer.run(&rt, stream::iter(0..count)).collect().await;
        assert_eq!(report.skipped as usize, count - out.len());
        (calls.all(), out)
    })
}

#[test]
fn only_retryable_failures_are_resent() {
    let (calls, out) = send(vec![vec![Again], vec![], vec![Stop], vec![Again; 9]], None);
    assert_eq!(calls, [(0, vec![0, 1, 2, 3]), (100, vec![0, 3]), (200, vec![3])]);
    assert_eq!(out, [0, 1]);
}

#[test]
fn the_batch_waits_for_the_longest_delay_of_its_items() {
    let second_call = |a, b| send(vec![vec![a], vec![b]], None).0.remove(1);
    assert_eq!(second_call(After(ms(1)), Again), (100, vec![0, 1]));
    assert_eq!(second_call(Again, After(ms(500))), (500, vec![0, 1]));
    assert_eq!(second_call(After(ms(7)), After(ms(3))), (7, vec![0, 1]));
    assert_eq!(second_call(After(ms(61_000)), Again), (100, vec![1]), "over `max_retry_after`");
}

#[test]
fn a_panic_in_a_later_attempt_keeps_earlier_results() {
    let (calls, out) = send(vec![vec![Again], vec![]], Some(1));
    assert_eq!((calls.len(), out), (2, vec![1]));
}
