//! A poller with a limit on files. Its hosts that are off leave connects in the background.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join;
use futures_util::{StreamExt, stream};
use http::Version;
use mtaio::time::timeout;
use mtaio::{Network, RuntimeExt, with_causes};
use mtaio_hyper::{Client, Server};
use mtaio_sim::net::{Host, Net};
use mtaio_test::log::{Recorder, set_subscriber};

use crate::common::*;
use crate::descriptors::{Descriptors, Socket};

/// The codes for a process and for the system.
const CODES: &[i32] = if cfg!(windows) { &[10_024, 10_055, 4] } else { &[24, 23] };

const EACCES: i32 = 13;

/// glibc can report an unknown host with this code.
const EBUSY: i32 = 16;

#[derive(Debug, thiserror::Error)]
#[error("can't reach the proxy")]
struct ProxyError(#[source] io::Error);

fn out_of_files() -> io::Error {
    io::Error::from_raw_os_error(CODES[0])
}

/// One server plays all hosts. Those named `off-N` never respond, `slow-N` connects in 1.5 s, and
/// the lookup of `unknown-N` fails.
struct Poller {
    host: Host,
    client: Client,
    files: Arc<Descriptors>,
    connects: Arc<AtomicUsize>,
    _server: Running,
}

impl Poller {
    fn new(net: &Net, limit: usize, error: impl Fn() -> io::Error + Send + Sync + 'static) -> Self {
        let host = net.host("poller");
        let files = Arc::new(Descriptors::new(limit));
        let connects = Arc::new(AtomicUsize::new(0));

        let (rt, table, count) = (host.clone(), Arc::clone(&files), Arc::clone(&connects));
        let connect = move |name: String, port| {
            count.fetch_add(1, Ordering::Relaxed);
            let descriptor = table.open().ok_or_else(&error);
            let rt = rt.clone();
            async move {
                let descriptor = descriptor?;
                match name.split('-').next() {
                    Some("off") => pending().await,
                    Some("slow") => rt.sleep(millis(1_500)).await,
                    Some("unknown") => return Err(io::Error::from_raw_os_error(EBUSY)),
                    _ => {}
                }
                Ok(Socket { stream: rt.dial("api", port).await?, _descriptor: descriptor })
            }
        };

        let client = Client::builder().max_idle_per_host(0).connector(connect);
        let client = client.build(&host).unwrap();
        let server = Running::simulated(net, "api", Server::builder(), hello());
        Self { host, client, files, connects, _server: server }
    }

    async fn check(&self, name: &str, patience: Duration) -> anyhow::Result<String> {
        let url = format!("http://{name}/");
        timeout(&self.host, patience, fetch(&self.client, Version::HTTP_11, &url)).await?
    }

    /// The second check leaves its connect in the background.
    async fn abandon_twice(&self, name: &str) {
        for _ in 0..2 {
            self.check(name, secs(1)).await.unwrap_err();
        }
    }

    fn connects(&self) -> usize {
        self.connects.load(Ordering::Relaxed)
    }
}

#[test]
fn every_live_host_passes_although_as_many_are_off() {
    let warnings = Recorder::warnings();
    let _guard = set_subscriber(warnings.clone());

    simulate(1, async |net| {
        let logged = warnings.events().len();
        let poller = Poller::new(&net, 256, out_of_files);
        let name = |number: usize| format!("{}-{number}", ["live", "off"][number % 2]);
        let check = async |number| poller.check(&name(number), secs(1)).await.is_ok();

        for round in 0..3 {
            let checks = stream::iter(0..800).map(check).buffer_unordered(50);
            let passed = checks.filter(|&has_passed| async move { has_passed }).count().await;
            assert_eq!(passed, 400, "in round {round}");
        }

        let events = warnings.events().split_off(logged);
        assert_eq!(events.len(), 1, "the shortages of one minute should be logged once");
        assert!(events[0].field("error").unwrap().contains(&out_of_files().to_string()));
        Ok(())
    });
}

#[test]
fn a_shortage_is_recognized_by_each_code_even_if_it_is_wrapped() {
    let wrappers: [fn(io::Error) -> io::Error; 5] = [
        |error| error,
        io::Error::other,
        |error| io::Error::other(Arc::new(error)),
        |error| io::Error::other(ProxyError(io::Error::other(error))),
        |error| io::Error::other(anyhow::Error::new(error).context("can't connect")),
    ];
    for (&code, wrap) in CODES.iter().flat_map(|code| wrappers.map(|wrap| (code, wrap))) {
        simulate(1, async |net| {
            let poller = Poller::new(&net, 1, move || wrap(io::Error::from_raw_os_error(code)));
            for _shortage in 0..2 {
                poller.abandon_twice("off-1").await;
                assert_eq!(poller.files.used(), 1);
                poller.check("live-1", secs(1)).await?;
                poller.host.sleep(secs(1)).await;
            }
            Ok(())
        });
    }
}

#[test]
fn an_unused_connection_and_a_long_connect_give_way_too() {
    simulate(1, async |net| {
        let poller = Poller::new(&net, 1, out_of_files);
        poller.abandon_twice("slow-1").await;
        poller.host.sleep(secs(10)).await;
        assert_eq!(poller.files.used(), 1);
        poller.check("live-1", secs(1)).await?;
        poller.host.sleep(secs(1)).await;

        poller.check("off-1", secs(5)).await.unwrap_err();
        assert_eq!(poller.files.used(), 1);
        poller.check("live-1", secs(1)).await.map(drop)
    });
}

#[test]
fn a_slow_host_is_served_again_after_a_shortage() {
    simulate(1, async |net| {
        let poller = Poller::new(&net, 2, out_of_files);
        poller.abandon_twice("off-1").await;
        poller.abandon_twice("off-2").await;

        poller.abandon_twice("slow-1").await;
        poller.check("slow-1", secs(1)).await.map(drop)
    });
}

#[test]
fn a_lasting_shortage_fails_a_request_after_one_more_connect_and_spares_the_others() {
    simulate(1, async |net| {
        let poller = Poller::new(&net, 1, out_of_files);
        let second = async {
            poller.host.sleep(millis(100)).await;
            poller.check("live-1", secs(1)).await
        };
        let (first, second) = join(poller.check("slow-1", secs(2)), second).await;

        let error = with_causes(&*second.unwrap_err());
        assert!(error.contains(&out_of_files().to_string()), "{error}");
        assert_eq!(poller.connects(), 1 + 2);
        first.map(drop)
    });
}

#[test]
fn another_error_is_not_retried_and_ends_no_background_connect() {
    for code in [EACCES, EBUSY] {
        simulate(1, async |net| {
            let poller = Poller::new(&net, 1, move || io::Error::from_raw_os_error(code));
            poller.abandon_twice("slow-1").await;
            poller.check("live-1", secs(1)).await.unwrap_err();
            assert_eq!(poller.connects(), 2 + 1);

            poller.host.sleep(secs(1)).await;
            poller.check("slow-1", secs(1)).await.map(drop)
        });
    }
}

#[test]
fn a_slow_host_is_served_although_another_host_is_unknown() {
    simulate(1, async |net| {
        let poller = Poller::new(&net, 256, out_of_files);

        let mut passed = 0;
        for _ in 0..60 {
            let unknown = async {
                poller.host.sleep(millis(1_200)).await;
                poller.check("unknown-1", secs(1)).await.unwrap_err();
            };
            let (slow, ()) = join(poller.check("slow-1", secs(1)), unknown).await;
            passed += u32::from(slow.is_ok());
        }

        // Each connection serves one request, and its connect outlives the request before that.
        assert!(passed >= 20, "only {passed} calls passed");
        Ok(())
    });
}
