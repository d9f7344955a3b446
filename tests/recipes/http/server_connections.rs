//! The whole server, with clients that keep their connections alive. It is shut down after an hour.

use ::tokio::io::AsyncWriteExt;
use ::tokio::time::{Instant, sleep};

use crate::support::net::{connect, get_status};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("docs/http/http.md#server", user);

const DATABASE: Service = Service("database");

async fn user() -> &'static str {
    DATABASE.call(0).await.map_or("unknown", |()| "ada")
}

#[tokio::test(start_paused = true)]
async fn idle_connections_hold_no_permits_and_do_not_delay_the_shutdown() {
    let start = Instant::now();
    let mut idle = Vec::new();
    let clients = async {
        for _ in 0..160 {
            let mut connection = connect();
            assert_eq!(get_status(&mut connection, "/users/1").await, 200);
            idle.push(connection);
            sleep(SECOND).await;
        }
    };
    finish(futures::future::join(main(), clients)).await.0.unwrap();
    assert_eq!((idle.len(), start.elapsed().as_secs()), (160, 3_600));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_stalls_in_its_headers_does_not_block_the_exit() {
    let start = Instant::now();
    let mut connection = connect();
    connection.write_all(b"GET /users/1 HTTP/1.1\r\n").await.unwrap();

    let error = finish(main()).await.unwrap_err();
    assert!(error.to_string().contains("server"), "{error}");
    assert_eq!(start.elapsed().as_secs(), 3_608);
}

#[tokio::test(start_paused = true)]
async fn each_request_on_a_connection_has_its_own_rate_limit_check_and_deadline() {
    let mut connection = connect();
    let client = async {
        for expected in [200; 20].into_iter().chain([429]) {
            assert_eq!(get_status(&mut connection, "/users/1").await, expected);
        }

        sleep(MINUTE).await;
        for (fault, expected) in [(Fault::Hang, 504), (Fault::Delay(4 * SECOND), 200)] {
            DATABASE.start_incident(fault);
            assert_eq!(get_status(&mut connection, "/users/1").await, expected);
        }
    };
    finish(futures::future::join(main(), client)).await.0.unwrap();
}

mod mtaio_tokio {
    pub(super) use mtaio_tokio::Tokio;

    pub(super) fn shutdown_signal() -> std::io::Result<impl Future<Output = ()>> {
        Ok(tokio::time::sleep(60 * crate::support::MINUTE))
    }
}

mod tokio {
    pub(super) use tokio::*;

    pub(super) use crate::support::net;
}
