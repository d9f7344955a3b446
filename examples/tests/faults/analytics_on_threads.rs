//! The analytics client in synchronous code, and in a `static` that outlives tokio runtimes.

#![allow(unreachable_pub, reason = "the example is a library")]

use std::sync::LazyLock;
use std::thread;

use mtaio_tokio::Tokio;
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
    assert!(matches!(client.shutdown(Duration::from_millis(20)), Err(Error::Unsent(_))));
}

#[test]
fn a_static_client_serves_later_tests_only_on_a_runtime_that_never_ends() {
    static ON_SMOL: LazyLock<Client> = LazyLock::new(|| Client::new(&Smol::global(), 7).unwrap());
    static ON_THE_FIRST_TEST: LazyLock<Client> =
        LazyLock::new(|| Client::new(&Tokio::current().unwrap(), 7).unwrap());

    let test = |client: &LazyLock<Client>| {
        let test = async |_| {
            client.track(1, "static")?;
            client.flush(LIMIT).await
        };
        mtaio_tokio::block_on(test).unwrap()
    };
    for tests in 1..=3 {
        test(&ON_SMOL).unwrap();
        assert_eq!(stored("static"), tests);
    }

    test(&ON_THE_FIRST_TEST).unwrap();
    // The first runtime drops its tasks in the background, so they may still run for a moment.
    while !matches!(test(&ON_THE_FIRST_TEST), Err(Error::Closed)) {
        thread::yield_now();
    }
    assert!(matches!(test(&ON_THE_FIRST_TEST), Err(Error::Closed)));
}
