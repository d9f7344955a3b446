//! Periodic checks of a settings file.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::assert_matches;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{env, fs, future, io, process};

use mtaio::limit::RateLimiter;
use mtaio::policy::{Always, Policy};
use mtaio::settings::{ServiceSettings, SettingsFile};
use mtaio::{Runtime, RuntimeExt, Task};
use mtaio_test::{eventually, in_virtual_time, ms, on_every_real_runtime};

in_virtual_time!(
    seeds = 2;
    a_running_policy_gets_its_new_timeout,
    failures_are_reported_and_the_checks_continue_until_dropped,
    mistakes_are_rejected_immediately,
    a_change_that_was_reloaded_before_it_started_is_applied,
    an_edit_is_applied_once_the_parser_finds_its_secret,
);
on_every_real_runtime!(no_reload_hides_a_change_from_another);

const PERIOD: Duration = Duration::from_secs(5);

pub(super) struct Service {
    path: PathBuf,
    pub(super) file: SettingsFile,
}

impl Service {
    pub(super) fn new(text: &str) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = env::temp_dir().join(format!("mtaio-reload-every-{}-{number}", process::id()));
        fs::write(&path, text).unwrap();

        let file = SettingsFile::open(&path, |text| {
            assert!(text != "panic", "a bug in the parser");
            serde_json::from_str(text)
        });
        Self { path, file: file.unwrap() }
    }

    pub(super) fn write(&self, text: &str) {
        fs::write(&self.path, text).unwrap();
    }

    fn limiter(&self, rt: &impl Runtime) -> Arc<RateLimiter> {
        Arc::new(self.file.current().rate_limit("api").unwrap().build(rt).unwrap())
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.path));
    }
}

fn rate(rate: &str) -> String {
    format!(r#"{{ "rate_limits": {{ "api": {{ "rate": "{rate}" }} }} }}"#)
}

async fn a_running_policy_gets_its_new_timeout<R: Runtime>(rt: R) {
    let text = r#"{ "policies": { "prices": { "timeout": "800ms", "retry": false } } }"#;
    let service = Service::new(text);
    let file = &service.file;
    let builder = Policy::builder(&rt).settings(file.current().policy("prices").unwrap(), Always);
    let prices: Policy<io::Error> = builder.unwrap().build().unwrap();
    let _task =
        file.reload_every(&rt, PERIOD, &[("prices", Arc::new(prices.clone()))], drop).unwrap();

    service.write(&text.replace("800ms", "2s"));
    rt.sleep(PERIOD + ms(100)).await;
    let start = rt.now();
    prices.run(|_| future::pending::<io::Result<()>>()).await.unwrap_err();
    assert_eq!((rt.now() - start).as_secs(), 2);
}

async fn failures_are_reported_and_the_checks_continue_until_dropped<R: Runtime>(rt: R) {
    let service = Service::new(&rate("10/s"));
    let limiter = service.limiter(&rt);
    let (sender, errors) = mpsc::channel();
    let task = service.file.reload_every(&rt, PERIOD, &[("api", limiter.clone())], move |error| {
        sender.send(error.to_string()).unwrap();
        panic!("a bug in the callback");
    });
    let task = task.unwrap();
    rt.sleep(PERIOD / 2).await;

    for (text, expected) in [
        (rate("fast"), "rate_limits.api.rate"),
        ("{}".to_owned(), "no `api`"),
        ("panic".to_owned(), "a bug in the parser"),
    ] {
        service.write(&text);
        rt.sleep(3 * PERIOD).await;
        let errors: Vec<_> = errors.try_iter().collect();
        assert_matches!(&*errors, [error] if error.contains(expected), "{errors:?}");
    }
    fs::remove_file(&service.path).unwrap();
    rt.sleep(2 * PERIOD).await;
    assert_eq!(errors.try_iter().count(), 2);
    assert_eq!(limiter.rate().to_string(), "10/s");

    service.write(&rate("20/s"));
    rt.sleep(PERIOD).await;
    assert_eq!(limiter.rate().to_string(), "20/s");

    drop(task);
    service.write(&rate("30/s"));
    rt.sleep(2 * PERIOD).await;
    assert_eq!(limiter.rate().to_string(), "20/s");
    assert_eq!(Arc::strong_count(&limiter), 1);
}

async fn mistakes_are_rejected_immediately<R: Runtime>(rt: R) {
    let service = Service::new(&rate("10/s"));
    let error = |period, name| {
        let task = service.file.reload_every(&rt, period, &[(name, service.limiter(&rt))], drop);
        task.map(Task::detach).unwrap_err().to_string()
    };
    assert!(error(Duration::ZERO, "api").starts_with("invalid `period`: 0ns"));
    assert!(error(PERIOD, "apy").contains("no `apy`"));
}

async fn no_reload_hides_a_change_from_another<R: Runtime>(rt: R) {
    let service = Service::new(&rate("10/s"));
    let [first, second, manual] = [(); 3].map(|()| service.limiter(&rt));
    let _tasks = [&first, &second].map(|limiter| {
        service.file.reload_every(&rt, ms(5), &[("api", limiter.clone())], drop).unwrap()
    });

    service.write(&rate("20/s"));
    let is_reloaded = |limiter: &RateLimiter| limiter.rate().to_string() == "20/s";
    eventually(&rt, "both limiters are reloaded", || is_reloaded(&first) && is_reloaded(&second))
        .await;
    assert!(service.file.reload(&[("api", &*manual)]).unwrap());
    assert!(is_reloaded(&manual));
}

async fn a_change_that_was_reloaded_before_it_started_is_applied<R: Runtime>(rt: R) {
    let service = Service::new(&rate("10/s"));
    // The second change restores the contents that the file was opened with.
    for changed in ["20/s", "10/s"] {
        let limiter = service.limiter(&rt);
        service.write(&rate(changed));
        assert!(service.file.reload(&[]).unwrap());

        let _task =
            service.file.reload_every(&rt, PERIOD, &[("api", limiter.clone())], drop).unwrap();
        rt.sleep(PERIOD + ms(100)).await;
        assert_eq!(limiter.rate().to_string(), changed);
    }
}

async fn an_edit_is_applied_once_the_parser_finds_its_secret<R: Runtime>(rt: R) {
    let service = Service::new(&rate("10/s"));
    let is_mounted = Arc::new(AtomicBool::new(true));
    let has_secret = Arc::clone(&is_mounted);
    let file = SettingsFile::open(&service.path, move |text| {
        anyhow::ensure!(has_secret.load(Ordering::SeqCst), "no secret");
        Ok(serde_json::from_str(text)?)
    });
    let file = file.unwrap();
    let [periodic, manual] = [(); 2].map(|()| service.limiter(&rt));
    let reload = || file.reload(&[("api", &*manual)]).map_err(drop);
    let rates = || [&periodic, &manual].map(|limiter| limiter.rate().to_string());
    let (sender, errors) = mpsc::channel();
    let report = move |error| sender.send(error).unwrap();
    let _task = file.reload_every(&rt, PERIOD, &[("api", periodic.clone())], report).unwrap();
    rt.sleep(PERIOD / 2).await;

    for (before, after) in [("10/s", "20/s"), ("20/s", "30/s")] {
        is_mounted.store(false, Ordering::SeqCst);
        service.write(&rate(after));
        rt.sleep(3 * PERIOD).await;
        assert_eq!(errors.try_iter().count(), 1);
        assert_eq!([reload(), reload(), reload()], [Err(()), Ok(false), Ok(false)]);
        assert_eq!(rates(), [before; 2]);

        is_mounted.store(true, Ordering::SeqCst);
        rt.sleep(PERIOD).await;
        assert_eq!([reload(), reload()], [Ok(true), Ok(false)]);
        assert_eq!(rates(), [after; 2]);
    }
    assert_eq!(errors.try_iter().count(), 0);
}

#[test]
fn a_file_that_was_emptied_is_still_parsed() {
    let service = Service::new(&rate("10/s"));
    service.write("");
    assert!(service.file.reload(&[]).unwrap_err().to_string().contains("EOF"));
}

/// A shell passes `--config <(..)` as such a path.
#[cfg(target_os = "linux")]
#[test]
fn settings_from_a_pipe_stay_once_it_is_empty() {
    use std::os::fd::AsRawFd;

    let mut echo = process::Command::new("echo");
    let mut echo = echo.arg(rate("10/s")).stdout(process::Stdio::piped()).spawn().unwrap();
    let pipe = echo.stdout.take().unwrap();
    // Like TOML, this format accepts an empty file.
    let parse = |text: &str| serde_json::from_str(if text.is_empty() { "{}" } else { text });
    let file = SettingsFile::open(format!("/dev/fd/{}", pipe.as_raw_fd()), parse).unwrap();
    echo.wait().unwrap();

    mtaio_sim::Sim::run(0, async move |rt| {
        let _task = file.reload_every(&rt, PERIOD, &[], drop).unwrap();
        rt.sleep(3 * PERIOD).await;
        assert!(!file.reload(&[]).unwrap());
        assert!(file.current().rate_limit("api").is_ok());
    });
}

#[test]
fn debug_shows_only_the_message_of_the_parsers_error() {
    /// Like TOML's error, it keeps the whole file, and quotes the first line for a missing field.
    #[derive(Debug, thiserror::Error)]
    #[error("error at line 1\n  |\n1 | {}\n  | ^\nmissing field `url`\n", .0.lines().next().unwrap())]
    struct ParseError(String);

    let service = Service::new("{}");
    service.write("password = 'secret'\nport = x");
    let parse = |text: &str| Err::<ServiceSettings, _>(ParseError(text.to_owned()));
    let error = SettingsFile::open(&service.path, parse).unwrap_err();
    let path = service.path.to_str().unwrap();
    let expected = format!(
        r#"SettingsFileError {{ path: {path:?}, source: "error at line 1\nmissing field `url`" }}"#
    );
    assert_eq!(format!("{error:?}"), expected);
    assert_eq!(format!("{:?}", mtaio::Error::from(error)), expected);
}
