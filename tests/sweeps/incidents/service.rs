//! A simulated service, whose event lasts from minute 30 to 60.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Result, bail};
use futures::FutureExt;
use futures::future::BoxFuture;
use mtaio::monitor::{Alert, Monitor, Page, Registry, Rule, Signal};
use mtaio::{GiveUp, Instant, Runtime, RuntimeExt};
use mtaio_sim::Sim;

use crate::support::MINUTE;

pub(super) const EVENT_START: Duration = Duration::from_mins(30);
pub(super) const EVENT_END: Duration = Duration::from_hours(1);

/// The usual time between two requests.
pub(super) const TICK: Duration = Duration::from_secs(3);
const LATENCY: Duration = Duration::from_millis(20);

/// The behavior of a dependency during the event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    Fail,
    /// It returns a permanent error, such as a 401.
    Reject,
    /// It responds when the event ends.
    Hang,
    /// It takes this many seconds.
    Slow(u64),
}

/// One instance of a service, with a monitor and a live page. Clones share it.
#[derive(Clone)]
pub(super) struct Service {
    pub(super) rt: Sim,
    pub(super) registry: Registry,
    pub(super) monitor: Arc<Monitor>,
    /// The fault of the monitor's alert handler, if it has one.
    pub(super) pager: Arc<OnceLock<Fault>>,
    clock: Clock,
    instances: Instances,
}

/// What is scraped and opened in a browser, by its `instance` label.
pub(super) type Instances = Arc<Mutex<BTreeMap<String, Instance>>>;

pub(super) struct Instance {
    pub(super) registry: Registry,
    pub(super) page: Page,
    _monitor: Arc<Monitor>,
}

#[derive(Clone)]
struct Clock {
    rt: Sim,
    start: Instant,
}

impl Service {
    /// Starts the first instance, `a`.
    pub(super) fn new(rt: &Sim, instances: &Instances) -> Result<Self> {
        Self::start(Clock { rt: rt.clone(), start: rt.now() }, instances, "a")
    }

    /// Starts another instance. With the label of an earlier one, that is a restart.
    pub(super) fn instance(&self, label: &str) -> Result<Self> {
        Self::start(self.clock.clone(), &self.instances, label)
    }

    fn start(clock: Clock, instances: &Instances, label: &str) -> Result<Self> {
        let rt = clock.rt.clone();
        let registry = Registry::new();
        let pager = Arc::new(OnceLock::new());
        let monitor = Arc::new(monitor(&clock, &registry, &pager)?);

        let watched = Arc::downgrade(&monitor);
        registry.watch("monitor", move || watched.upgrade().map(|monitor| monitor.stats()))?;
        registry.watch_itself("registry")?;

        let instance = Instance {
            registry: registry.clone(),
            page: Page::new(&rt, "shop", &registry).monitor(&monitor),
            _monitor: Arc::clone(&monitor),
        };
        instances.lock().unwrap().insert(label.to_owned(), instance);
        Ok(Self { rt, registry, monitor, pager, clock, instances: Arc::clone(instances) })
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.clock.elapsed()
    }

    pub(super) fn is_in_event(&self) -> bool {
        self.clock.is_in_event()
    }

    /// Calls a dependency that has `fault` during the event.
    pub(super) fn call(&self, fault: Fault) -> BoxFuture<'static, Result<()>> {
        self.clock.clone().call(fault).boxed()
    }

    /// Returns a function that does the same as [`call`](Self::call).
    pub(super) fn dependency(&self, fault: Fault) -> Dependency {
        let service = self.clone();
        Arc::new(move || service.call(fault))
    }

    pub(super) fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.rt.spawn(task).detach();
    }

    /// Runs `action` at a time since the service's start.
    pub(super) fn at(&self, time: Duration, action: impl FnOnce(&Self) + Send + 'static) {
        let service = self.clone();
        let due = self.rt.sleep_until(self.clock.start + time);
        self.spawn(due.map(move |()| action(&service)).boxed());
    }

    /// Spawns a request in every period, whether or not the earlier ones have ended. Requests are
    /// numbered from zero.
    pub(super) fn every<F>(&self, period: Duration, request: impl Fn(u32) -> F + Send + 'static)
    where
        F: Future + Send + 'static,
    {
        self.send_requests(period, Box::new(move |number| request(number).map(drop).boxed()));
    }

    fn send_requests(&self, period: Duration, request: Request) {
        let service = self.clone();
        let traffic = async move {
            for number in 0..=u32::MAX {
                service.spawn(request(number));
                service.rt.sleep(period).await;
            }
        };
        self.spawn(traffic.boxed());
    }
}

pub(super) type Dependency = Arc<dyn Fn() -> BoxFuture<'static, Result<()>> + Send + Sync>;
type Request = Box<dyn Fn(u32) -> BoxFuture<'static, ()> + Send>;

impl Clock {
    fn elapsed(&self) -> Duration {
        self.rt.now() - self.start
    }

    fn is_in_event(&self) -> bool {
        (EVENT_START..EVENT_END).contains(&self.elapsed())
    }

    async fn call(self, fault: Fault) -> Result<()> {
        self.rt.sleep(LATENCY).await;
        match if self.is_in_event() { fault } else { Fault::None } {
            Fault::None => {}
            Fault::Fail => bail!("connection refused"),
            Fault::Reject => bail!(GiveUp::new("the request was rejected")),
            Fault::Hang => self.rt.sleep_until(self.start + EVENT_END).await,
            Fault::Slow(seconds) => self.rt.sleep(Duration::from_secs(seconds)).await,
        }
        Ok(())
    }
}

/// A monitor with the guide's rules for failing routes, and for periodic tasks that hang.
fn monitor(clock: &Clock, registry: &Registry, pager: &Arc<OnceLock<Fault>>) -> Result<Monitor> {
    let age = Signal::value("mtaio_supervisor_oldest_call_seconds");
    let hung = Rule::above("hung", age, (10 * MINUTE).as_secs_f64());
    let [errors, dropped] = guide::rules();
    // Most services have no `MetricsLayer`, so the metric of these two rules would be unknown.
    registry.counters("http_server_requests_total", "Requests.", ["method", "route", "status"])?;
    let monitor = Monitor::builder(&clock.rt).registry(registry).without_system();

    let clock = clock.clone();
    let pager = Arc::clone(pager);
    let page = move || clock.clone().call(pager.get().copied().unwrap_or(Fault::None));
    let monitor = monitor.on_alert(async move |_: &Alert| page().await);
    Ok(monitor.rule(errors).rule(dropped).rule(hung).start()?)
}

mod guide {
    recipe!("examples/recipes/monitor_routes.rs");

    pub(super) fn rules() -> [Rule; 2] {
        failing_routes()
    }
}
