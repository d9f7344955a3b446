//! The server's router, without its socket.

#![allow(dead_code, reason = "`main` binds a fixed port")]

use axum::body::Body;
use futures::future::join_all;
use http::Request;
use mtaio_test::callers::Callers;
use tower::ServiceExt;

use crate::jobs::simulated::{call, sim, simulate, sleep};
use crate::support::sweeps::assert_survives_overload;
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service};

recipe!("docs/http/http.md#server", user);

const DATABASE: Service = Service("database");

async fn user() -> &'static str {
    call(DATABASE, 0).await.map_or("unknown", |()| "ada")
}

/// Sends a request for each client concurrently, and counts the statuses 200, 429, 503 and 504.
async fn rush(router: &Router, clients: impl IntoIterator<Item = u8>) -> [usize; 4] {
    let send = |client| {
        let peer = ConnectInfo(SocketAddr::from(([10, 0, 0, client], 1_000)));
        let request = Request::get("/users/1").extension(peer).body(Body::empty()).unwrap();
        router.clone().oneshot(request)
    };
    let responses = join_all(clients.into_iter().map(send)).await;
    [200, 429, 503, 504].map(|status| {
        responses.iter().flatten().filter(|response| response.status() == status).count()
    })
}

#[test]
fn requests_are_shed_or_time_out_while_the_database_hangs_and_succeed_afterwards() {
    simulate(async || {
        let router = router(&sim(), &Registry::new())?;
        for _ in 0..2 {
            DATABASE.start_incident(Fault::Hang);
            let [succeeded, limited, shed, late] = rush(&router, 0..200).await;
            assert_eq!([succeeded, limited, shed + late], [0, 0, 200]);
            assert!(shed >= 50 && late >= 100, "{shed} shed, {late} late");

            DATABASE.recover();
            assert_eq!(rush(&router, 0..100).await, [100, 0, 0, 0]);
        }
        Ok(())
    });
}

#[test]
fn a_client_that_floods_the_server_limits_only_itself() {
    simulate(async || {
        let router = router(&sim(), &Registry::new())?;
        for _ in 0..2 {
            assert_eq!(rush(&router, [1; 100]).await, [20, 80, 0, 0]);
            assert_eq!(rush(&router, [2]).await, [1, 0, 0, 0]);
            sleep(MINUTE).await;
        }
        Ok(())
    });
}

#[test]
fn clients_that_leave_during_a_hang_release_their_permits() {
    simulate(async || {
        let router = router(&sim(), &Registry::new())?;
        let callers = Callers { every: SECOND, leave_after: 2 * SECOND, during: 10 * SECOND };
        DATABASE.start_incident(Fault::Hang);
        let visits = callers.run(&sim(), async |_| anyhow::Ok(rush(&router, 0..70).await)).await;
        assert_eq!(visits.arrived(..).left, 10);

        DATABASE.start_incident(Fault::Delay(SECOND));
        assert_eq!(rush(&router, 0..150).await, [150, 0, 0, 0]);
        Ok(())
    });
}

#[test]
fn twice_the_capacity_is_shed_in_time() {
    simulate(async || {
        let router = router(&sim(), &Registry::new())?;
        let call = async |number| match rush(&router, [number as u8]).await {
            [1, ..] => Ok(()),
            statuses => Err(statuses),
        };
        let capacity = Capacity { concurrency: 100, latency: SECOND };
        assert_survives_overload(&sim(), DATABASE, capacity, call).await;
        Ok(())
    });
}
