//! Periodic checks of a settings file.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{env, fs, future, io, process};

use mtaio::limit::RateLimiter;
use mtaio::policy::{Always, DynPolicy, Policy};
use mtaio::settings::SettingsFile;
use mtaio::{Runtime, RuntimeExt, Task};

use crate::common::{eventually, in_virtual_time, ms, on_every_real_runtime};

in_virtual_time!(
    seeds = 2;
    a_running_policy_gets_its_new_timeout,
    failures_are_reported_and_the_checks_continue_until_dropped,
    mistakes_are_rejected_immediately,
    a_change_that_was_reloaded_before_it_started_is_applied,
);
on_every_real_runtime!(no_reload_hides_a_change_from_another);

const PERIOD: Duration = Duration::from_secs(5);

struct Service {
    path: PathBuf,
    file: SettingsFile,
}

impl Service {
    fn new(text: &str) -> Self {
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

    fn write(&self, text: &str) {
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
    let prices: DynPolicy<io::Error> = builder.unwrap().build().unwrap().into_dyn();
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
        assert!(matches!(&*errors, [error] if error.contains(expected)), "{errors:?}");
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
