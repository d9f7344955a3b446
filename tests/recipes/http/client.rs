//! A program that fetches one user.

use mtaio::Runtime;
use mtaio::time::Deadline;

use super::upstream::{BODIES, reqwest};
use crate::jobs::simulated::{Current, Process, mtaio_tokio, sim, simulate};
use crate::support::{Fault, SECOND, Service};

recipe!("docs/http/http.md#client");

const USERS: Service = Service("http://users.internal/1");

async fn run() -> anyhow::Result<()> {
    Process::start("shop", main()).exit().await
}

#[test]
fn a_request_is_retried_after_a_503_a_429_or_a_hang() {
    simulate(async || {
        for fault in [Fault::Fail, Fault::Throttle(2 * SECOND), Fault::Hang] {
            let calls = USERS.called().len();
            USERS.inject(fault, calls + 1..=calls + 2);
            run().await?;
            assert_eq!(USERS.called().len(), calls + 3, "{fault:?}");
        }
        Ok(())
    });
}

#[test]
fn a_404_is_an_error_and_is_not_retried() {
    simulate(async || {
        USERS.start_incident(Fault::Reject);
        assert!(run().await.unwrap_err().to_string().contains("404"));
        assert_eq!(USERS.called().len(), 1);
        Ok(())
    });
}

#[test]
fn a_lasting_outage_or_a_broken_body_is_an_error() {
    simulate(async || {
        for service in [USERS, BODIES] {
            for fault in [Fault::Fail, Fault::Hang] {
                service.start_incident(fault);
                assert!(run().await.is_err(), "{}: {fault:?}", service.0);
                service.recover();
                run().await?;
            }
        }
        Ok(())
    });
}

#[test]
fn a_request_is_retried_after_a_refused_connection_and_a_lost_response() {
    simulate(async || {
        Service("users.internal").inject(Fault::Fail, 1..=1);
        USERS.inject(Fault::LoseResponse, 1..=1);
        run().await?;
        assert_eq!(USERS.succeeded().len(), 2);
        Ok(())
    });
}

#[test]
fn a_hung_request_or_body_ends_at_the_deadline_of_its_caller() {
    simulate(async || {
        for service in [USERS, BODIES] {
            service.hang_once();
            let start = sim().now();
            let program = Deadline::after(&sim(), SECOND).attach(main());
            assert!(Process::start("shop", program).exit().await.is_err());
            assert_eq!((sim().now() - start).as_secs(), 1, "{}", service.0);
        }
        Ok(())
    });
}
