//! The analytics client in synchronous code, and in a `static` that outlives tokio runtimes.

#![allow(unreachable_pub, reason = "the example is a library")]

use std::assert_matches;
use std::sync::LazyLock;
use std::thread;

use parking_lot::Mutex;

use self::{_end_session as end_session, _fetch_is_enabled as fetch_is_enabled};

example!("analytics_client");

/// Each test uses its own event name.
static STORED: Mutex<Vec<String>> = Mutex::new(Vec::new());

async fn post_events(events: Vec<String>) -> Result<(), ApiError> {
    if events.iter().any(|event| event.ends_with(":hangs")) {
        std::future::pending::<()>().await;
    }
    STORED.lock().extend(events);
    Ok(())
}

fn stored(name: &str) -> usize {
    STORED.lock().iter().filter(|event| event.ends_with(name)).count()
}

#[test]
fn threads_without_a_runtime_share_a_blocking_client() {
    let client = BlockingClient::new(7).unwrap();
    thread::scope(|scope| {
        for first in [0, 100, 200] {
            let client = client.clone();
            scope.spawn(move || {
                (first..first + 100).for_each(|id| client.track(id, "threads").unwrap());
                client.flush(LIMIT).unwrap();
            });
        }
    });
    assert_eq!(stored("threads"), 300);
    client.shutdown(LIMIT).unwrap();
}

#[test]
fn a_blocking_shutdown_returns_although_the_request_hangs() {
    let client = BlockingClient::new(7).unwrap();
    client.track(1, "hangs").unwrap();
    assert_matches!(client.shutdown(Duration::from_millis(20)), Err(Error::Unsent(_)));
}

#[test]
fn a_static_client_on_smol_serves_tests_that_each_have_their_own_tokio_runtime() {
    static CLIENT: LazyLock<Client> = LazyLock::new(|| Client::new(&Smol::global(), 7).unwrap());

    for tests in 1..=3 {
        let test = async |_| {
            CLIENT.track(1, "static")?;
            CLIENT.flush(LIMIT).await
        };
        mtaio_tokio::block_on(test).unwrap().unwrap();
        assert_eq!(stored("static"), tests);
    }
}
