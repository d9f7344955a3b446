//! The writer for an HTTP API, with a client that needs no sockets.

use std::cell::Cell;

use tokio::time::{Instant, sleep};

use super::conditions::{Recipe, SINK, assert_stored, stored};
use crate::support::{Fault, MINUTE, SECOND, finish, tracing_subscriber};

recipe!("examples/recipes/writer_http.rs");

thread_local! {
    /// The status of every response, and whether it has a `Retry-After`.
    static FORCED: Cell<Option<(u16, bool)>> = const { Cell::new(None) };
    /// The most lines that a proxy passes on.
    static MAX_LINES: Cell<usize> = const { Cell::new(500) };
}

/// Replaces reqwest's client with an API that stores the first number of each line.
mod reqwest {
    use mtaio::{RetryAfter, Retryable};
    pub(super) use reqwest::{Response, Url, redirect};

    use super::super::conditions::write;
    use super::{FORCED, MAX_LINES};

    #[derive(Debug, thiserror::Error)]
    #[error("error sending request")]
    pub(super) struct Error;

    impl Error {
        pub(super) const fn without_url(self) -> Self {
            self
        }
    }

    /// Also serves as its own builder, and as a request with this body.
    #[derive(Clone, Default)]
    pub(super) struct Client(String);

    impl Client {
        pub(super) fn builder() -> Self {
            Self::default()
        }

        pub(super) fn redirect(self, _policy: redirect::Policy) -> Self {
            self
        }

        pub(super) const fn build(self) -> Result<Self, Error> {
            Ok(self)
        }

        pub(super) fn post(&self, _url: Url) -> Self {
            self.clone()
        }

        pub(super) const fn header(self, _name: &str, _value: &str) -> Self {
            self
        }

        pub(super) fn body(self, body: String) -> Self {
            Self(body)
        }

        pub(super) async fn send(self) -> Result<Response, Error> {
            let invalid = self.0.lines().enumerate().filter(|(_, line)| *line == "invalid");
            let invalid = Vec::from_iter(invalid.map(|(index, _)| index));
            if !invalid.is_empty() {
                let body = format!(r#"{{"invalid_lines": {invalid:?}}}"#);
                return Ok(http::Response::builder().status(422).body(body).unwrap().into());
            }

            let lines = Vec::from_iter(self.0.lines().filter_map(first_number));
            let (status, retry_after) = if let Some((status, is_paused)) = FORCED.get() {
                (status, is_paused.then_some(60))
            } else if self.0.lines().count() > MAX_LINES.get() || self.0.len() > 1_000_000 {
                (413, None)
            } else if let Err(error) = write(lines).await {
                let delay = error.downcast_ref().and_then(RetryAfter::retry_after);
                (429, Some(delay.ok_or(Error)?.as_secs()))
            } else {
                (202, None)
            };

            let mut response = http::Response::builder().status(status);
            if let Some(seconds) = retry_after {
                response = response.header("retry-after", seconds);
            }
            Ok(response.body("").unwrap().into())
        }
    }

    /// The writer's own warnings have none that the tests have put.
    fn first_number(line: &str) -> Option<u64> {
        let mut words = line.split(|c: char| !c.is_ascii_digit());
        words.find_map(|word| word.parse().ok()).filter(|_| !line.contains("mtaio::batch"))
    }
}

pub(super) fn start() -> BatchWriter<String> {
    http_writer(&Tokio::current().unwrap(), "http://sink.invalid/".parse().unwrap()).unwrap()
}

fn line(number: u64, bytes: usize) -> String {
    format!("{number}{}\n", " ".repeat(bytes))
}

#[tokio::test(start_paused = true)]
async fn the_program_posts_its_event() {
    finish(main()).await.unwrap();
    assert_eq!(stored(), [7]);
}

#[tokio::test(start_paused = true)]
async fn it_survives_the_usual_faults() {
    let item = |number| line(number, 0);
    Recipe { start: &start, item, max_size: 500 }.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn only_the_statuses_of_invalid_items_discard_and_never_with_a_retry_after() {
    let statuses = [301, 400, 401, 403, 404, 408, 413, 422, 429, 500, 503];
    for (status, is_paused) in statuses.into_iter().flat_map(|code| [(code, false), (code, true)]) {
        let events = start();
        FORCED.set(Some((status, is_paused)));
        track(&events, "1", "click");
        sleep(20 * MINUTE).await;

        FORCED.set(None);
        let is_discarded = events.shutdown(2 * MINUTE).await.is_err();
        let is_invalid = [400, 413, 422].contains(&status) && !is_paused;
        assert_eq!(is_discarded, is_invalid, "{status}, {is_paused}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_refuses_the_large_batches_of_a_backlog_costs_nothing() {
    MAX_LINES.set(20);
    let events = start();
    (0..3_000).for_each(|id| track(&events, &id.to_string(), "click"));
    events.shutdown(SECOND).await.unwrap();
    assert_stored(0..3_000);
}

#[tokio::test(start_paused = true)]
async fn no_request_is_sent_before_retry_after_ends_even_in_a_shutdown() {
    let events = start();
    SINK.inject(Fault::Throttle(20 * MINUTE), 1..=1);
    track(&events, "0", "click");

    let start = Instant::now();
    events.shutdown(60 * MINUTE).await.unwrap();
    assert_eq!(SINK.called().len(), 2);
    assert!(start.elapsed() >= 20 * MINUTE, "it retried after {:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn large_events_stay_within_the_limits_of_the_memory_and_of_the_api() {
    let events = start();
    SINK.start_incident(Fault::Fail);
    let accepted = (0..).take_while(|id| events.try_put(line(*id, 400_000)).is_ok()).count();
    assert_eq!(accepted, 160, "64 MB should fill the writer");
    track(&events, "160", "click");
    assert_eq!(events.stats().rejected, 2);
    sleep(MINUTE).await;

    SINK.recover();
    events.shutdown(SECOND).await.unwrap();
    assert_stored(0..160);
}

#[tokio::test(start_paused = true)]
async fn an_event_that_exceeds_the_apis_limit_is_the_only_loss() {
    let events = start();
    for (id, bytes) in [(0, 0), (99, 1_000_000), (1, 0)] {
        events.try_put(line(id, bytes)).unwrap();
    }
    assert_eq!(events.shutdown(SECOND).await.unwrap_err().discarded, 1);
    assert_stored(0..2);
}

#[tokio::test(start_paused = true)]
async fn lines_that_the_api_names_as_invalid_cost_no_search_and_no_valid_event() {
    let events = start();
    for id in 0..250 {
        events.try_put("invalid\n".to_owned()).unwrap();
        events.try_put(line(id, 0)).unwrap();
    }
    events.shutdown(SECOND).await.unwrap();
    assert_stored(0..250);
    assert_eq!(events.stats().calls, 1);
}

#[tokio::test(start_paused = true)]
async fn a_name_with_a_newline_stays_on_its_line() {
    let events = start();
    track(&events, "0", "a\n5");
    events.shutdown(SECOND).await.unwrap();
    assert_eq!(SINK.succeeded(), [1]);
}
