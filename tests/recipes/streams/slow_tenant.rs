//! A log shipper for 100 tenants, with 200 lines a second. A line's text is its number.

use std::cell::RefCell;
use std::future::pending;

use anyhow::Context;
use futures::StreamExt as _;
use mtaio::pipeline::{IncompleteRun, PipelineError};
use mtaio::time::Deadline;
use mtaio_test::ms;
use mtaio_tokio::StrictTokio;
use tokio::time::{Instant, sleep, sleep_until};

use crate::support::tenants::{self, Condition, Outcome, TENANTS, Traffic};
use crate::support::{Capacity, Fault, SECOND, Service, finish};

recipe!("examples/recipes/pipeline_slow_tenant.rs", post);

const ENDPOINT: Service = Service("endpoint");
const LINES_PER_SECOND: u64 = 200;
const EVEN: Traffic = Traffic { per_second: 100, seconds: 100, tenant_of: tenants::in_turn };

#[derive(Debug, thiserror::Error)]
#[error("the bulk request failed")]
struct PostError(#[source] GiveUp);

thread_local! {
    /// Whether a tenant's request hangs, given the number of its first line.
    static HANGS: RefCell<Box<dyn Fn(u64, u64) -> bool>> = RefCell::new(Box::new(|_, _| false));
    /// The number of each line that was written, and when.
    static WRITTEN: RefCell<Vec<(u64, Instant)>> = RefCell::default();
}

async fn post(lines: &[Line]) -> anyhow::Result<()> {
    _post(lines).await?;
    if lines.iter().any(|line| line.text == "malformed") {
        return Err(PostError(GiveUp::new("400 Bad Request")).into());
    }

    let number = |line: &Line| line.text.parse().unwrap_or(0);
    if HANGS.with_borrow(|hangs| hangs(lines[0].tenant, number(&lines[0]))) {
        return pending().await;
    }
    ENDPOINT.call(lines[0].tenant).await?;
    if let Some(tenant) = TENANTS.get(lines[0].tenant as usize) {
        tenant.call(0).await.context("the bulk request failed")?;
    }

    sleep(ms(50)).await;
    lines.iter().for_each(|line| tenants::record(&StrictTokio, number(line)));
    let written = lines.iter().map(|line| (number(line), Instant::now()));
    WRITTEN.with_borrow_mut(|all| all.extend(written));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_rejected_batch_is_counted() {
    finish(main()).await.unwrap();
    assert_eq!(ENDPOINT.succeeded(), [1]);
}

#[tokio::test(start_paused = true)]
async fn ten_tenants_that_are_down_do_not_delay_the_others() {
    let (median, longest) = healthy_delays(10, |number| number % 100).await;
    assert!(median < SECOND && longest < 2 * SECOND, "{median:?}, {longest:?}");
}

#[tokio::test(start_paused = true)]
async fn a_busy_tenant_that_is_down_delays_the_others_only_until_its_breaker_opens() {
    for down in [1, 10] {
        let tenant_of = |number| if number % 10 == 0 { number / 10 % 100 } else { 0 };
        let (median, longest) = healthy_delays(down, tenant_of).await;
        assert!(median < SECOND && longest < 20 * SECOND, "{median:?}, {longest:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_tenant_that_stays_throttled_does_not_delay_the_others() {
    let traffic = Traffic { per_second: 200, seconds: 100, tenant_of: tenants::mostly_the_first };
    for delay in [60 * SECOND, 2 * SECOND, SECOND, Duration::ZERO] {
        let Outcome { others, .. } =
            ship_under(Condition::OneTenantStaysThrottled(delay), traffic).await;
        assert!(others.missing == 0 && others.longest < 2 * SECOND, "{delay:?}: {others:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_brief_throttle_of_everyone_loses_only_the_lines_that_are_sent_meanwhile() {
    for delay in [5 * SECOND, 2 * SECOND, SECOND] {
        let outcome = ship_under(Condition::EveryoneIsThrottledBriefly(delay), EVEN).await;
        assert!(outcome.first.missing + outcome.others.missing < 600, "{delay:?}: {outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_that_hangs_costs_the_others_nothing() {
    let Outcome { others, .. } = ship_under(Condition::OneKeyHangs, EVEN).await;
    assert!(others.missing == 0 && others.longest < SECOND, "{others:?}");
}

#[tokio::test(start_paused = true)]
async fn a_call_that_hangs_once_loses_no_lines() {
    let Outcome { first, others } = ship_under(Condition::OneCallHangsOnce, EVEN).await;
    assert_eq!((first.missing, first.overtaken), (0, 0));
    assert!(others.missing == 0 && others.longest < SECOND, "{others:?}");
}

#[tokio::test(start_paused = true)]
async fn brief_outages_lose_no_lines() {
    let outages = async {
        for _ in 0..2 {
            ENDPOINT.start_incident(Fault::Fail);
            sleep(3 * SECOND).await;
            ENDPOINT.recover();
            sleep(10 * SECOND).await;
        }
    };
    let shipping = ship_for(20, |number| Line { tenant: number % 10, text: number.to_string() });
    assert_eq!(futures::join!(shipping, outages).0, 0);
}

#[tokio::test(start_paused = true)]
async fn malformed_lines_lose_only_their_own_batches() {
    // The second incident spoils four batches in a row, with an error that wraps its `GiveUp`.
    let text = |number: u64| match number {
        1_050 => String::new(),
        3_050 | 3_150 | 3_250 | 3_350 => "malformed".to_owned(),
        _ => number.to_string(),
    };
    let lost = ship_for(30, |number| Line { tenant: 0, text: text(number) }).await;
    let batch = LINES_PER_SECOND / 2 + 1;
    assert!((5..=5 * batch).contains(&lost), "expected five lost batches, got {lost} lines");
}

#[tokio::test(start_paused = true)]
async fn tenants_that_always_fail_on_a_quiet_service_lose_only_their_own_lines() {
    ENDPOINT.poison(Fault::Fail, 0..5);
    let lines = stream::iter(0..300).then(|number: u64| async move {
        sleep(SECOND).await;
        Line { tenant: number % 6, text: number.to_string() }
    });
    let error = finish(ship(&Tokio::current().unwrap(), lines)).await.unwrap_err();
    assert!(error.to_string().ends_with("250 of 300 items failed and were skipped"), "{error}");
    assert_eq!(WRITTEN.take().len(), 50);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_an_inherited_deadline_stops_is_an_error() {
    let rt = Tokio::current().unwrap();
    let lines = stream::iter(0..3_000).then(async |number: u64| {
        sleep(ms(10)).await;
        Line { tenant: number % 10, text: number.to_string() }
    });
    let error =
        finish(Deadline::after(&rt, 5 * SECOND).attach(ship(&rt, lines))).await.unwrap_err();
    assert!(error.to_string().contains("an inherited deadline stopped the run"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_commits_after_its_timeout_is_not_counted_as_lost() {
    ENDPOINT.inject(Fault::CommitAfter(6 * SECOND), 1..=1);
    let line = Line { tenant: 3, text: "0".to_owned() };
    assert_eq!(finish(ship(&Tokio::current().unwrap(), stream::iter([line]))).await.unwrap(), 0);
    assert_eq!(ENDPOINT.succeeded(), [3, 3]);
}

#[tokio::test(start_paused = true)]
async fn no_line_is_lost_when_batches_are_due_at_twice_the_capacity() {
    // Each of 20 tenants has two batches a second.
    ENDPOINT.set_capacity(Capacity { concurrency: 4, latency: ms(200) });
    let lost = ship_for(20, |number| Line { tenant: number % 20, text: number.to_string() }).await;
    assert_eq!((lost, WRITTEN.take().len() as u64), (0, 20 * LINES_PER_SECOND));
}

/// Returns the median and the longest delay of the healthy tenants, while the first `down` tenants
/// have two outages of 40 s.
async fn healthy_delays(down: u64, tenant_of: fn(u64) -> u64) -> (Duration, Duration) {
    let second = |number| number / LINES_PER_SECOND;
    HANGS.set(Box::new(move |tenant, number| tenant < down && second(number) % 100 < 40));
    let start = Instant::now();
    let line = |number| Line { tenant: tenant_of(number), text: number.to_string() };
    let lost = ship_for(200, line).await;

    let written = WRITTEN.take();
    assert_eq!(written.len() as u64 + lost, 200 * LINES_PER_SECOND);
    for tenant in 0..down {
        for outage in 0..2 {
            let is_after = |number| tenant_of(number) == tenant && second(number) / 100 == outage;
            assert!(written.iter().any(|line| is_after(line.0)), "tenant {tenant} should recover");
        }
    }

    let is_healthy = |number| tenant_of(number) >= down;
    let healthy = written.iter().filter(|line| is_healthy(line.0));
    let mut delays = Vec::from_iter(healthy.map(|&(number, time)| time - arrival(start, number)));
    assert_eq!(
        delays.len(),
        (0..200 * LINES_PER_SECOND).filter(|&number| is_healthy(number)).count()
    );
    delays.sort_unstable();
    (delays[delays.len() / 2], delays[delays.len() - 1])
}

async fn ship_under(condition: Condition, traffic: Traffic) -> Outcome {
    let line = move |item| Line { tenant: (traffic.tenant_of)(item), text: item.to_string() };
    let lines = traffic.start(&StrictTokio, condition).map(line);
    let lost = lost_lines(finish(ship(&Tokio::current().unwrap(), lines)).await);

    let outcome = traffic.outcome();
    assert_eq!(outcome.first.missing + outcome.others.missing, lost, "each loss should be counted");
    outcome
}

/// Returns the number of lost lines.
async fn ship_for(seconds: u64, line: impl Fn(u64) -> Line + Send) -> u64 {
    let start = Instant::now();
    let numbers = stream::iter(0..seconds * LINES_PER_SECOND).then(move |number| async move {
        sleep_until(arrival(start, number)).await;
        number
    });
    lost_lines(finish(ship(&Tokio::current().unwrap(), numbers.map(line))).await)
}

/// A shipper that has lost most of its lines reports their number in an error.
fn lost_lines(result: anyhow::Result<u64>) -> u64 {
    result.unwrap_or_else(|error| match find_cause::<PipelineError<mtaio::Error>>(error.as_ref()) {
        Some(PipelineError::Incomplete(IncompleteRun::MostlySkipped { skipped, .. })) => *skipped,
        _ => panic!("{error:#}"),
    })
}

fn arrival(start: Instant, number: u64) -> Instant {
    start + ms(number * 1_000 / LINES_PER_SECOND)
}
