//! A plain reqwest client under a policy, with the predicate from the guide's page on retries.

use std::time::Duration;

use mtaio::policy::{Policy, PolicyError, PolicySettings, give_up_if};
use mtaio_tokio::Tokio;

use crate::server::Reply::{Closes, Hangs, Midway, Status};
use crate::server::Server;

struct Client {
    http: reqwest::Client,
    policy: Policy<reqwest::Error>,
}

impl Client {
    fn new(settings: &PolicySettings) -> Self {
        let classify = give_up_if(|error: &reqwest::Error| {
            error.is_builder()
                || error.status().is_some_and(|status| {
                    status.is_client_error() && ![408, 429].contains(&status.as_u16())
                })
        });
        let policy = Policy::builder(&Tokio::current().unwrap()).settings(settings, classify);
        let policy = policy.unwrap().build().unwrap();
        Self { http: reqwest::Client::builder().no_proxy().build().unwrap(), policy }
    }

    async fn put(&self, server: &Server) -> Result<String, PolicyError<reqwest::Error>> {
        let url = server.request("PUT").uri().to_string();
        let request = async |_attempt| {
            self.http.put(&url).body("content").send().await?.error_for_status()?.text().await
        };
        self.policy.run(request).await
    }
}

/// The default settings, without the limits that a pause of the test could reach.
fn untimed() -> PolicySettings {
    PolicySettings { deadline: None, timeout: None, budget: None, ..PolicySettings::default() }
}

#[tokio::test]
async fn client_errors_are_sent_once_and_leave_the_breaker_closed() {
    let client = Client::new(&untimed());
    let server = Server::new([Status(404), Status(400)].repeat(10).leak());
    let calls = tokio::spawn(async move {
        for _ in 0..20 {
            let error = client.put(&server).await.unwrap_err();
            assert!(error.failed().unwrap().is_status());
        }
        (client.put(&server).await.unwrap(), server.count())
    });
    assert_eq!(calls.await.unwrap(), ("hello".to_owned(), 21));
}

#[tokio::test]
async fn invalid_requests_leave_the_breaker_closed() {
    let client = Client::new(&untimed());
    for _ in 0..20 {
        let request = async |_attempt| client.http.get("not a URL").send().await;
        let error = client.policy.run(request).await.unwrap_err();
        assert_eq!(error.attempts(), 1);
        assert!(error.failed().unwrap().is_builder());
    }
    assert_eq!(client.put(&Server::new(&[])).await.unwrap(), "hello");
}

#[tokio::test]
async fn other_statuses_and_broken_connections_are_retried() {
    for replies in [&[Status(503), Status(500)], &[Status(429), Status(408)], &[Closes, Midway]] {
        let server = Server::new(replies);
        assert_eq!(Client::new(&untimed()).put(&server).await.unwrap(), "hello");
        assert_eq!(server.count(), 3, "{replies:?}");
    }
}

#[tokio::test]
async fn a_request_that_hangs_is_retried() {
    let timeout = Some(Duration::from_millis(200));
    let client = Client::new(&PolicySettings { timeout, ..untimed() });
    let error = client.put(&Server::new(&[Hangs; 3])).await.unwrap_err();
    assert_eq!((error.attempts(), error.elapsed().is_some()), (3, true));
}

#[tokio::test]
async fn server_errors_open_the_breaker() {
    let client = Client::new(&PolicySettings { retry: None, ..untimed() });
    let server = Server::new(&[Status(503); 10]);
    for _ in 0..10 {
        client.put(&server).await.unwrap_err();
    }
    assert_eq!(client.policy.breaker_stats().unwrap().opened, 1);
}
