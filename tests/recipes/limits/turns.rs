//! Tenants that share a database.

use futures::StreamExt;
use futures::future::{join, join_all};
use mtaio_test::callers::Callers;
use mtaio_test::ms;
use mtaio_tokio::StrictTokio;
use tokio::time::{Instant, sleep, timeout};

use crate::support::callers::impatient;
use crate::support::sweeps::{assert_survives_callers, assert_survives_overload};
use crate::support::tenants::{Condition, TENANTS, Traffic, in_turn, record};
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/limit_tenant_turns.rs", execute);

const DATABASE: Service = Service("database");
const PERMITS: usize = 20;

/// A tenant whose name is a number also gets the faults of that entry of [`TENANTS`].
async fn execute(tenant: &str) -> anyhow::Result<()> {
    if let Ok(position) = tenant.parse::<usize>() {
        TENANTS[position].call(0).await?;
    }
    DATABASE.call(0).await?;
    _execute(tenant).await
}

fn database() -> Database {
    Database::new(&StrictTokio).unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_program_returns_the_querys_error() {
    DATABASE.inject(Fault::Fail, 1..=1);
    finish(main()).await.unwrap_err();
    finish(main()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_small_tenant_is_served_beside_floods() {
    // One flood of slow calls needs the tenants' shares, and many floods need their turns.
    for (floods, latency) in [(1, ms(1_500)), (10, ms(400))] {
        let database = database();
        DATABASE.start_incident(Fault::Delay(latency));
        let callers = Callers { every: ms(50), leave_after: 2 * SECOND, during: 20 * SECOND };
        let flood = async |tenant: u32| {
            let query = async |_| database.query(&format!("large {tenant}")).await;
            callers.run(&StrictTokio, query).await.arrived(..)
        };
        let small = impatient(20 * SECOND, async |_| database.query("small").await);

        let (floods, small) = join(join_all((0..floods).map(flood)), small).await;
        assert!(floods.iter().all(|flood| flood.served > 0 && flood.failed > 0), "{floods:?}");
        small.assert_served(..);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_overtakes_the_backlogs_of_other_tenants() {
    let database = database();
    DATABASE.start_incident(Fault::Delay(ms(100)));
    let backlog = ["a", "b", "c", "d"].into_iter().flat_map(|tenant| [tenant; 10]);
    let start = Instant::now();
    let small = async {
        sleep(ms(50)).await;
        assert_eq!(DATABASE.called().len(), PERMITS);
        database.query("small").await.unwrap();
        start.elapsed()
    };

    let (backlog, took) = join(join_all(backlog.map(|tenant| database.query(tenant))), small).await;
    assert!(backlog.iter().all(Result::is_ok), "{backlog:?}");
    assert_eq!(took, ms(200), "it should get one of the first permits that are released");
}

#[tokio::test(start_paused = true)]
async fn one_tenants_faults_delay_no_other_tenant() {
    let traffic = Traffic { per_second: 50, seconds: 30, tenant_of: in_turn };
    // The first tenant has 150 items, of which 50 arrive before the fault.
    for (condition, first_missing, others_missing) in [
        (Condition::Healthy, 0..=0, 0..=0),
        (Condition::OneKeyHangs, 99..=100, 0..=0),
        (Condition::OneCallHangsOnce, 1..=1, 0..=0),
        (Condition::OneTenantStaysThrottled(MINUTE), 99..=100, 0..=0),
        // The recipe doesn't retry, so it returns the errors of these five seconds.
        (Condition::EveryoneIsThrottledBriefly(SECOND), 24..=26, 225..=225),
    ] {
        let database = database();
        let process = async |item| {
            let tenant = in_turn(item).to_string();
            if let Ok(Ok(())) = timeout(MINUTE, database.query(&tenant)).await {
                record(&StrictTokio, item);
            }
        };
        finish(traffic.start(&StrictTokio, condition).for_each_concurrent(None, process)).await;

        let outcome = traffic.outcome();
        assert!(first_missing.contains(&outcome.first.missing), "{condition:?}: {outcome:?}");
        assert!(others_missing.contains(&outcome.others.missing), "{condition:?}: {outcome:?}");
        assert!(outcome.others.longest <= ms(10), "{condition:?}: {outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let database = database();
    assert_survives_callers(DATABASE, SECOND, async |_| database.query("ada").await).await;
}

#[tokio::test(start_paused = true)]
async fn an_overload_is_shed_and_ends_at_two_thirds_of_the_capacity() {
    let database = database();
    let capacity = Capacity { concurrency: 20, latency: ms(400) };
    let query = async |number| database.query(&in_turn(number).to_string()).await;
    assert_survives_overload(&StrictTokio, DATABASE, capacity, query).await;

    let every = capacity.interval() * 3 / 2;
    let callers = Callers { every, leave_after: 2 * SECOND, during: 20 * SECOND };
    callers.run(&StrictTokio, query).await.assert_served(5 * SECOND..);
}
