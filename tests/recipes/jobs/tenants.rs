//! Deliveries to the servers of two tenants.

use mtaio::{RetryAfter, Retryable, Runtime, RuntimeExt, Task};
use mtaio_jobs::{JobState, RunReport};

use super::simulated::{HOUR, call, net, sim, simulate, sleep, store};
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service};

recipe!("examples/recipes/jobs_tenants.rs");

const BUSY: Service = Service("busy");
const HEALTHY: Service = Service("healthy");
const DECADES: Duration = Duration::from_secs(1_000_000_000);

fn start() -> anyhow::Result<(Jobs, Task<RunReport>)> {
    start_on(&sim())
}

fn start_on(rt: &impl Runtime) -> anyhow::Result<(Jobs, Task<RunReport>)> {
    // `back_off` takes a `Jobs` without a context, so the handler gets a second handle.
    let jobs = Jobs::builder(rt, store()).declare::<Delivery>().build()?;
    let handle = jobs.clone();
    let deliver = async move |job: Job<Delivery>, (): ()| {
        let server = if job.url == BUSY.0 { BUSY } else { HEALTHY };
        let Err(error) = call(server, 0).await else { return Ok(()) };
        match error.downcast_ref().and_then(RetryAfter::retry_after) {
            Some(delay) => back_off(&handle, &job, delay).await,
            None => Err(error),
        }
    };
    let workers = Jobs::builder(rt, store()).register(deliver).build()?.workers(16, ());
    Ok((jobs, rt.spawn(workers.into_future())))
}

async fn push(jobs: &Jobs, Service(tenant): Service) -> anyhow::Result<String> {
    Ok(jobs.push(&Delivery { url: tenant.into() }).group(tenant).await?.id)
}

#[test]
fn a_tenant_that_asks_for_decades_is_paused_for_an_hour() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        for incident in 1..=2 {
            BUSY.start_incident(Fault::Throttle(DECADES));
            push(&jobs, BUSY).await?;
            sleep(SECOND).await;
            BUSY.recover();

            push(&jobs, BUSY).await?;
            push(&jobs, HEALTHY).await?;
            sleep(59 * MINUTE).await;
            assert_eq!(BUSY.succeeded().len(), 2 * incident - 2);
            assert_eq!(HEALTHY.succeeded().len(), incident);

            sleep(2 * MINUTE).await;
            assert_eq!(BUSY.succeeded().len(), 2 * incident);
        }
        Ok(())
    });
}

#[test]
fn a_tenant_that_asks_for_no_delay_gets_one_call_a_second() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        BUSY.start_incident(Fault::Throttle(Duration::ZERO));
        push(&jobs, BUSY).await?;
        sleep(MINUTE).await;
        assert!((30..=61).contains(&BUSY.called().len()), "{} calls", BUSY.called().len());
        Ok(())
    });
}

#[test]
fn a_delivery_that_is_always_throttled_dies_after_a_day() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        BUSY.start_incident(Fault::Throttle(HOUR));
        let id = push(&jobs, BUSY).await?;
        sleep(25 * HOUR).await;
        assert_eq!(jobs.queue::<Delivery>()?.status(&id).await?.state, JobState::Dead);
        Ok(())
    });
}

#[test]
fn a_server_that_hangs_delays_no_other_tenant_and_gets_its_deliveries_later() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        for incident in 1..=2 {
            BUSY.start_incident(Fault::Hang);
            for _ in 0..20 {
                push(&jobs, BUSY).await?;
            }
            sleep(10 * SECOND).await;
            push(&jobs, HEALTHY).await?;
            sleep(SECOND).await;
            assert_eq!(HEALTHY.succeeded().len(), incident);

            BUSY.recover();
            sleep(2 * MINUTE).await;
            assert_eq!(BUSY.succeeded().len(), 20 * incident);
        }
        Ok(())
    });
}

#[test]
fn three_instances_share_a_tenants_cap() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        let _others = [start()?, start()?];
        BUSY.start_incident(Fault::Hang);
        for _ in 0..30 {
            push(&jobs, BUSY).await?;
        }

        sleep(20 * SECOND).await;
        assert_eq!(BUSY.called().len(), 8);
        Ok(())
    });
}

#[test]
fn a_delivery_that_commits_after_its_timeout_is_sent_again() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        BUSY.inject(Fault::CommitAfter(MINUTE), 1..=1);
        push(&jobs, BUSY).await?;
        sleep(2 * MINUTE).await;
        assert_eq!(BUSY.succeeded().len(), 2, "jobs run at least once");
        Ok(())
    });
}

#[test]
fn a_tenant_at_twice_its_capacity_gets_each_delivery_once_and_delays_no_other() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        let capacity = Capacity { concurrency: 1, latency: 2 * SECOND };
        BUSY.set_capacity(capacity);

        // Without the cap, its deliveries would hold every worker, and time out.
        for _ in 0..60 {
            push(&jobs, BUSY).await?;
            sleep(capacity.interval() / 2).await;
        }
        push(&jobs, HEALTHY).await?;
        sleep(SECOND / 2).await;
        assert_eq!(HEALTHY.succeeded().len(), 1);

        sleep(MINUTE + SECOND).await;
        assert_eq!((BUSY.called().len(), BUSY.succeeded().len()), (60, 60));
        Ok(())
    });
}

#[test]
fn a_stalled_instance_occupies_a_tenants_slots_only_until_its_leases_expire() {
    simulate(async || {
        let host = net().host("stalled");
        let (jobs, _stalled) = start_on(&host)?;
        for incident in 1..=2 {
            BUSY.start_incident(Fault::Hang);
            for _ in 0..20 {
                push(&jobs, BUSY).await?;
            }
            sleep(5 * SECOND).await;
            host.stall(10 * MINUTE);
            BUSY.recover();

            let _other = start()?;
            sleep(10 * SECOND).await;
            assert_eq!(BUSY.succeeded().len(), 20 * (incident - 1));
            sleep(2 * MINUTE).await;
            assert_eq!(BUSY.succeeded().len(), 20 * incident);

            sleep(10 * MINUTE).await;
            assert_eq!(BUSY.called().len(), (8 + 20) * incident);
        }
        Ok(())
    });
}
