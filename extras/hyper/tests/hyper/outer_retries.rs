//! A retry around the client, whose errors are boxed, never repeats a `POST` that may have been processed.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::Router;
use axum::body::Body;
use futures_util::{AsyncWriteExt, stream};
use http::{Method, Request};
use http_body_util::BodyExt;
use mtaio::policy::{
    BreakerState, CircuitBreaker, Endpoints, Policy, PolicyError, PolicySettings, Retry, Verdict,
};
use mtaio::time::Elapsed;
use mtaio::{Retryable, RuntimeExt, Task};
use mtaio_http::ClientLayer;
use mtaio_http::client::Idempotent;
use mtaio_hyper::{Client, Server};
use mtaio_runtime::Accept;
use mtaio_sim::net::Net;

use crate::common::*;

type BoxError = Box<dyn Error + Send + Sync>;

/// A server that counts each request as a charge, and disconnects instead of replying to the first `crashes`.
struct Bank {
    charges: Arc<AtomicU32>,
    _task: Task<()>,
}

impl Bank {
    fn start(net: &Net, name: &str, crashes: u32) -> Self {
        let (host, charges) = (net.host(name), Arc::<AtomicU32>::default());
        let listener = host.listen(80).unwrap();
        let counter = Arc::clone(&charges);
        let task = host.spawn(async move {
            loop {
                let (mut stream, _) = Accept::accept(&listener).await.unwrap();
                read_until(&mut stream, "\r\n\r\n").await;
                if counter.fetch_add(1, Ordering::Relaxed) >= crashes {
                    let reply = b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";
                    stream.write_all(reply).await.unwrap();
                }
            }
        });
        Self { charges, _task: task }
    }

    fn charges(&self) -> u32 {
        self.charges.load(Ordering::Relaxed)
    }
}

fn charge(method: &Method, url: &str, key: Option<&str>) -> Request<String> {
    let mut request = Request::builder().method(method).uri(url);
    if let Some(key) = key {
        request = request.header("idempotency-key", key);
    }
    request.body(String::new()).unwrap()
}

#[test]
fn only_a_request_that_is_safe_to_resend_is_retried_after_it_has_arrived() {
    let cases = [(Method::POST, None, 1), (Method::POST, Some("7"), 2), (Method::PUT, None, 2)];
    for (method, key, charges) in cases {
        for has_layer in [true, false] {
            simulate(3, async |net| {
                let (bank, host) = (Bank::start(&net, "bank", 1), net.host("shop"));
                let http = Client::new(&host);
                let settings = PolicySettings { retry: None, ..PolicySettings::default() };
                let client = ClientLayer::with_settings(&host, &settings)?.wrap(http.clone());
                let retry = Retry::builder().only_retryable().build()?;
                let policy = Policy::builder(&host).retry(retry).build()?;

                let send = async |_| {
                    let request = charge(&method, "http://bank/", key);
                    if has_layer {
                        client.send(request).await?;
                    } else {
                        http.send(request).await?;
                    }
                    Ok::<(), BoxError>(())
                };
                let result = policy.run(send).await;
                assert_eq!((bank.charges(), result.is_ok()), (charges, charges == 2), "{method}");
                Ok(())
            });
        }
    }
}

#[test]
fn a_post_that_may_have_arrived_is_retryable_only_as_a_bare_error() {
    simulate(1, async |net| {
        let (_bank, host) = (Bank::start(&net, "bank", u32::MAX), net.host("shop"));
        let _silent = net.host("silent").listen(80)?;
        let client = ClientLayer::new(&host)?.wrap(Client::new(&host));
        for url in ["http://bank/", "http://silent/"] {
            let error = client.send(charge(&Method::POST, url, None)).await.unwrap_err();
            assert!(error.is_retryable(), "{error:?}");
            let error = anyhow::Error::new(error).context("can't charge the card");
            assert!(!error.is_retryable() && error.is_outage(), "{error:?}");
        }
        Ok(())
    });
}

#[test]
fn a_post_that_was_refused_or_never_sent_stays_retryable() {
    simulate(1, async |net| {
        let (_closed, host) = (net.host("closed"), net.host("shop"));
        net.partition(["shop"], ["off"]);
        let http = Client::new(&host);
        let settings = PolicySettings { timeout: Some(secs(1)), ..PolicySettings::default() };
        let client = ClientLayer::with_settings(&host, &settings)?.wrap(http.clone());
        for url in ["http://closed/", "http://off/"] {
            let post = || charge(&Method::POST, url, None);
            assert!(BoxError::from(http.send(post()).await.unwrap_err()).is_retryable());

            // The later ones meet an open breaker.
            for _ in 0..30 {
                let error = BoxError::from(client.send(post()).await.unwrap_err());
                assert!(error.is_retryable(), "{error:?}");
            }
        }
        Ok(())
    });
}

#[test]
fn a_post_that_is_not_retried_still_counts_against_its_endpoint() {
    simulate(3, async |net| {
        let (eu, us) = (Bank::start(&net, "eu", u32::MAX), Bank::start(&net, "us", 0));
        let host = net.host("shop");
        let http = Client::new(&host);
        let endpoints = Endpoints::in_order(["http://eu/", "http://us/"]).build(&host)?;
        let retry = Retry::builder().only_retryable().build()?;
        let policy = Policy::builder(&host).retry(retry).build()?;

        let mut failed = 0;
        for _ in 0..40 {
            let send = |url: Arc<&str>, _| {
                let response = http.send(charge(&Method::POST, &url, None));
                async { response.await.map_err(BoxError::from) }
            };
            failed += u32::from(endpoints.run(&policy, send).await.is_err());
        }
        assert_eq!((eu.charges(), us.charges()), (failed, 40 - failed));
        assert_eq!(endpoints.stats().endpoints[0].failures, u64::from(failed));
        assert!((1..=10).contains(&failed), "{failed} calls failed");
        Ok(())
    });
}

/// An application's error, which delegates its verdict to a boxed one.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct AppError(BoxError);

impl Retryable for AppError {
    fn is_retryable(&self) -> bool {
        self.0.is_retryable()
    }
}

#[test]
fn custom_classifiers_blame_the_host_for_a_post_that_is_not_retried() {
    simulate(1, async |net| {
        let _banks = (Bank::start(&net, "eu", u32::MAX), Bank::start(&net, "us", 0));
        let host = net.host("shop");
        let http = Client::new(&host);
        let send = |url: &str| {
            let response = http.send(charge(&Method::POST, url, None));
            async { response.await.map_err(|error| AppError(error.into())) }
        };

        let classify =
            |error: &AppError| if error.is_retryable() { Verdict::Again } else { Verdict::Stop };
        let retries = [
            Policy::builder(&host).retry(Retry::builder().classify(classify).build()?).build()?,
            Policy::builder(&host).retry(Retry::builder().only_retryable().build()?).build()?,
        ];
        for policy in &retries {
            let endpoints = Endpoints::in_order(["http://eu/", "http://us/"]).build(&host)?;
            let mut failed = 0;
            for _ in 0..40 {
                let result = endpoints.run(policy, |url: Arc<&str>, _| send(&url)).await;
                failed += u32::from(result.is_err());
            }
            assert!((1..=10).contains(&failed), "{failed} of 40 calls failed");
        }

        let breaker = CircuitBreaker::builder(&host).build()?;
        let policy =
            Policy::builder(&host).breaker_with(&breaker, AppError::is_retryable).build()?;
        for _ in 0..40 {
            policy.run(|_| send("http://eu/")).await.unwrap_err();
        }
        assert_eq!(breaker.state(), BreakerState::Open);
        Ok(())
    });
}

#[test]
fn a_stalled_response_body_is_retried_only_if_its_request_is_idempotent() {
    for (method, expected) in [(Method::POST, 1), (Method::PUT, 3)] {
        simulate(1, async |net| {
            let charges = Arc::<AtomicU32>::default();
            let counter = Arc::clone(&charges);
            let bank = Router::new().fallback(async move || {
                counter.fetch_add(1, Ordering::Relaxed);
                Body::from_stream(stream::pending::<io::Result<String>>())
            });
            let _bank = Running::simulated(&net, "bank", Server::builder(), bank);

            let host = net.host("shop");
            let client = ClientLayer::new(&host)?.cover_bodies(secs(5))?.wrap(Client::new(&host));
            let retry = Retry::builder().only_retryable().build()?;
            let policy = Policy::builder(&host).retry(retry).build()?;
            let send =
                async |_| client.send(charge(&method, "http://bank/", None)).await?.collect().await;
            let result: Result<_, PolicyError<BoxError>> = policy.run(send).await;

            let error = result.unwrap_err();
            assert!(error.last().failed().is_some_and(|error| error.is::<Elapsed>()), "{error:?}");
            assert_eq!(charges.load(Ordering::Relaxed), expected, "{method}");
            Ok(())
        });
    }
}

#[test]
fn a_breaker_that_only_counts_requested_delays_ignores_a_lost_post() {
    simulate(1, async |net| {
        let _bank = Bank::start(&net, "bank", u32::MAX);
        let host = net.host("shop");
        let http = Client::new(&host);
        let breaker = CircuitBreaker::builder(&host).build()?;

        for _ in 0..40 {
            let response = http.send(charge(&Method::POST, "http://bank/", None));
            let call = async { response.await.map_err(BoxError::from) };
            breaker.run_with(call, |error| error.retry_after().is_some()).await.unwrap_err();
        }
        assert_eq!(breaker.state(), BreakerState::Closed);
        Ok(())
    });
}

#[test]
fn the_idempotent_extension_overrides_the_method_without_a_layer() {
    for (method, is_idempotent) in [(Method::POST, true), (Method::PUT, false)] {
        simulate(1, async |net| {
            let _bank = Bank::start(&net, "bank", 1);
            let mut request = charge(&method, "http://bank/", None);
            request.extensions_mut().insert(Idempotent(is_idempotent));

            let error = Client::new(&net.host("shop")).send(request).await.unwrap_err();
            assert_eq!(BoxError::from(error).is_retryable(), is_idempotent, "{method}");
            Ok(())
        });
    }
}
