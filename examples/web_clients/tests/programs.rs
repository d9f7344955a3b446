//! The example programs do what they say.

#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "these are tests, and may block"
)]

use std::convert::Infallible;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use fetcher::Fetcher;
use http_body_util::StreamBody;
use hyper::body::{Bytes, Frame};
use hyper::{Request, Response};
use mtaio::limit::Rate;
use mtaio::policy::PolicySettings;
use tower::service_fn;

fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_deadline_travels_over_two_hops() {
    let text = run(env!("CARGO_BIN_EXE_grpc_deadline"), &[]);
    let left = |name: &str| -> f64 {
        let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.strip_prefix(": Some(").unwrap().strip_suffix("s) left").unwrap().parse().unwrap()
    };
    assert!(left("front") < 2.0 && left("backend") <= left("front") - 0.1, "{text}");
    assert!(text.ends_with("status 1\n"));
}

/// Serves a few pages, one request per connection. Returns the URL of the first.
fn site() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut request = String::new();
            BufReader::new(&stream).read_line(&mut request).unwrap();
            let (status, body) = match request.split(' ').nth(1) {
                Some("/") => ("200 OK", r#"<a href="/a">a</a> <a href="/gone#x">b</a>"#),
                Some("/a") => ("200 OK", r#"<a href="/">up</a> <a href="https://a.test/">c</a>"#),
                Some("/EUR") => ("200 OK", "1.08"),
                _ => ("404 Not Found", ""),
            };
            let length = body.len();
            let head =
                format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}");
            write!(stream, "{head}\r\n\r\n{body}").unwrap();
        }
    });
    url
}

#[test]
fn the_crawler_reads_each_page_once() {
    let url = site();
    let text = run(env!("CARGO_BIN_EXE_crawler"), &[&url]);
    let mut lines: Vec<_> = text.lines().map(|line| line.split_once(": ").unwrap()).collect();
    assert_eq!(
        lines.iter().map(|line| line.0).collect::<Vec<_>>(),
        ["1 of 3 pages", "2 of 3 pages", "3 of 3 pages"]
    );
    lines.sort_by_key(|line| line.1);
    let pages = [format!("{url}/"), format!("{url}/a"), format!("{url}/gone is missing")];
    assert_eq!(lines.iter().map(|line| line.1).collect::<Vec<_>>(), pages);

    let mut without_tls = Command::new(env!("CARGO_BIN_EXE_crawler"));
    let output = without_tls.arg(url.replace("http:", "https:")).output().unwrap();
    assert!(String::from_utf8(output.stderr).unwrap().contains("has no TLS"));

    let mut with_password = Command::new(env!("CARGO_BIN_EXE_crawler"));
    let output = with_password.arg(url.replace("//", "//ada:secret@")).output().unwrap();
    assert!(output.stdout.is_empty(), "no URL should be printed");
    assert!(String::from_utf8(output.stderr).unwrap().contains("can't log in"));
}

#[test]
fn a_page_that_stalls_midway_is_abandoned() {
    mtaio_sim::Sim::run(0, |rt| async move {
        let http = service_fn(async |_: Request<Bytes>| {
            let rest = smol::stream::pending::<Result<Frame<Bytes>, Infallible>>();
            Ok::<_, Infallible>(Response::new(StreamBody::new(rest)))
        });
        let (rate, settings) = (Rate::per_second(1).unwrap(), PolicySettings::default());
        let fetcher = Fetcher::new(&rt, http, rate, &settings).unwrap();
        let error = fetcher.get(&"http://a.test/".parse().unwrap()).await.unwrap_err();
        assert_eq!(error.to_string(), "not done within 60s");
    });
}

#[test]
fn the_proxy_answers_reloads_and_stops() {
    let file = std::env::temp_dir().join(format!("exchange_rates-{}.toml", std::process::id()));
    let save = |burst: u32| {
        let (settings, limit) =
            (include_str!("../exchange_rates.toml"), "rate = \"10/s\"\nburst = 20");
        assert!(settings.contains(limit));
        let text = settings.replace(limit, &format!("rate = \"1/h\"\nburst = {burst}"));
        std::fs::write(&file, text).unwrap();
    };
    save(1);
    let mut proxy = Command::new(env!("CARGO_BIN_EXE_exchange_rates"));
    let mut proxy = proxy
        .args(["127.0.0.1:0", &format!("{}/", site())])
        .arg(&file)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut output = BufReader::new(proxy.stdout.take().unwrap()).lines().map(Result::unwrap);
    let address = output.find_map(|line| Some(line.strip_prefix("listening on ")?.to_owned()));
    let get = |path: &str| {
        let mut stream = TcpStream::connect(address.as_ref().unwrap()).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    };
    let ask = || get("/rates/EUR");
    let signal = |name: &str| {
        let pid = proxy.id().to_string();
        assert!(Command::new("kill").args([name, &pid]).status().unwrap().success());
    };

    assert!(ask().ends_with("\r\n\r\n1.08"));
    let rejected = ask();
    assert!(rejected.starts_with("HTTP/1.1 429 "), "{rejected}");
    assert!(rejected.ends_with("\r\n\r\nToo Many Requests"), "{rejected}");
    save(800_000);
    output.find(|line| line.contains("changed settings were applied")).unwrap();
    assert!(get("/rates/XXX").starts_with("HTTP/1.1 404 "));
    // Tries to reach another path on the upstream service.
    assert!(get("/rates/..%2Fa").starts_with("HTTP/1.1 404 "));

    // Under load, no request fails, regardless of the new file's contents.
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let answer = ask();
                assert!(answer.ends_with("\r\n\r\n1.08"), "{answer}");
                thread::sleep(Duration::from_millis(1));
            }
        });
        for (burst, result) in
            [(0, "0, expected 1 or more"), (700_000, "changed settings were applied")]
        {
            save(burst);
            output.find(|line| line.contains(result)).unwrap();
        }
        is_over.store(true, Ordering::Relaxed);
    });
    let metrics = get("/metrics");
    assert!(metrics.contains("mtaio_policy_opened_total{key=\"127.0.0.1:"), "{metrics}");
    signal("-INT");
    assert!(proxy.wait().unwrap().success());
    std::fs::remove_file(&file).unwrap();
}

#[cfg(unix)]
mod sigterm {
    use std::io::{Write, read_to_string};
    use std::net::{TcpListener, TcpStream};
    use std::process::Command;

    use mtaio_test::process::Process;

    #[test]
    fn the_proxy_responds_and_exits_while_its_upstream_hangs() {
        let (upstream, url) = silent_site();
        let (mut proxy, mut client) = start_proxy(&url);
        let _refresh = upstream.accept().unwrap();
        client.write_all(b"GET /rates/USD HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();

        assert_eq!(proxy.stop("TERM").code(), Some(0));
        let response = read_to_string(client).unwrap();
        assert!(response.starts_with("HTTP/1.1 50"), "{response}");
    }

    #[test]
    fn the_proxy_fails_if_it_cuts_off_a_request() {
        let (mut proxy, mut client) = start_proxy(&super::site());
        client.write_all(b"GET /rates/EUR HTTP/1.1\r\nhost: a\r\n").unwrap();

        assert_eq!(proxy.stop("TERM").code(), Some(1));
        assert!(proxy.output().contains("timed out while waiting for `server`"));
    }

    #[test]
    fn the_crawler_does_not_wait_for_a_page_that_hangs() {
        let (site, url) = silent_site();
        let mut crawler = Process::spawn(Command::new(env!("CARGO_BIN_EXE_crawler")).arg(url));
        let _page = site.accept().unwrap();

        assert_eq!(crawler.stop("TERM").code(), Some(0));
        assert_eq!(crawler.output(), "", "the page should not have timed out");
    }

    fn silent_site() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        (listener, url)
    }

    fn start_proxy(upstream: &str) -> (Process, TcpStream) {
        let arguments = ["127.0.0.1:0", upstream, "exchange_rates.toml"];
        let mut command = Command::new(env!("CARGO_BIN_EXE_exchange_rates"));
        let mut proxy = Process::spawn(command.args(arguments));
        proxy.wait_for_output("listening on ");

        let output = proxy.output();
        let address = output.lines().find_map(|line| line.strip_prefix("listening on ")).unwrap();
        (proxy, TcpStream::connect(address).unwrap())
    }
}
