//! A shop under load, in virtual time: a quarter of an hour takes moments.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use mtaio::limit::ConcurrencyLimiter;
use mtaio::monitor::{
    Counter, Cpu, Histogram, HistogramOptions, Labelled, Memory, Monitor, Page, PolicyCounts,
    Process, Profiler, Registry, Rule, Severity, Signal, System, SystemSource,
};
use mtaio::observable::Observable;
use mtaio::policy::{Attempt, CircuitBreaker, Policy, Retry};
use mtaio::queue::{Overflow, Queue};
use mtaio::supervisor::Supervisor;
use mtaio::time::Jitter;
use mtaio::{CancellationToken, ConfigError, Runtime, RuntimeExt, StreamExt, TtlCache};
use mtaio_sim::Sim;
use mtaio_test::ms;

const NAMES: [&str; 10] = [
    "payments", "stock", "search", "users", "mail", "reviews", "shipping", "images", "prices",
    "taxes",
];

const MINUTE: Duration = Duration::from_mins(1);

/// The number of backends, and how many of the last minutes of a quarter of an hour the shop runs.
#[derive(Clone, Copy)]
pub struct Size {
    pub backends: usize,
    pub minutes: u32,
}

/// A service that the shop calls, and a route of the shop that needs it.
struct Backend {
    rt: Sim,
    number: usize,
    size: Size,
    route: String,
    policy: Policy<&'static str>,
    cache: Arc<TtlCache<u64, u64>>,
    requests: Labelled<Counter, 3>,
    seconds: Labelled<Histogram, 1>,
    profiler: Profiler,
}

/// Runs the shop with some backends, and returns its page.
pub async fn page(rt: Sim, size: Size) -> Result<String, ConfigError> {
    let registry = Registry::new();
    registry.watch_runtime("main", &rt)?;
    let profiler = Profiler::new(&rt);
    let stop = CancellationToken::new();
    let open = Signal::value("mtaio_breaker_state").having("state", "open");
    let monitor = Monitor::builder(&rt)
        .registry(&registry)
        .system(machine())
        .rule(
            Rule::above("backend_down", open, 0.5)
                .keep_for(MINUTE)
                .severity(Severity::Critical)
                .message("customers see an error"),
        )
        .build()?;
    let page = Page::new(&rt, "shop", &registry).monitor(&monitor).profiler(&profiler);
    monitor.start();

    let clients = (0..size.backends).map(|number| {
        let backend = Backend::open(&rt, number, size, &registry, &profiler)?;
        Ok(rt.spawn(async move { backend.serve().await }))
    });
    let clients = clients.collect::<Result<Vec<_>, ConfigError>>()?;

    let tasks = Arc::new(Supervisor::new(&rt, &stop));
    let watched = Arc::downgrade(&tasks);
    registry.watch("background", move || watched.upgrade().map(|tasks| tasks.stats()))?;
    for (name, period) in [("price refresh", 4), ("session cleanup", 600), ("mail sender", 900)] {
        let rt = rt.clone();
        tasks.try_spawn(name, move || {
            let rt = rt.clone();
            async move {
                rt.sleep(MINUTE * period).await;
                Err::<(), _>("connection reset")
            }
        });
    }

    let mails = Arc::new(Queue::new(Overflow::Block(500))?);
    let watched = Arc::clone(&mails);
    registry.watch("mails", move || watched.stats())?;
    let progress = Observable::new(None);
    let watched = progress.clone();
    registry.watch("import of products", move || watched.get())?;
    let (clock, queue) = (rt.clone(), Arc::clone(&mails));
    let import = rt.spawn(async move {
        let products = stream::iter(0..250_000_u32).progress(1_000, |now| progress.set(Some(now)));
        let Ok(products) = products else { return };
        let mut products = std::pin::pin!(products.chunks(500));
        while products.next().await.is_some() {
            clock.sleep(ms(2_400)).await;
            let _ = queue.try_put(());
            if clock.entropy() % 3 == 0 {
                while queue.try_get().is_ok() {}
            }
        }
    });

    let exports = ConcurrencyLimiter::new(&rt, 2)?;
    let watched = exports.clone();
    registry.watch("exports", move || watched.stats())?;
    let users = (0..5).map(|user| {
        let (rt, exports) = (rt.clone(), exports.clone());
        rt.clone().spawn(async move {
            loop {
                rt.sleep(MINUTE * user).await;
                let _permit = exports.acquire().await;
                rt.sleep(ms(1_000 + rt.entropy() % 90_000)).await;
            }
        })
    });
    let users: Vec<_> = users.collect();

    rt.sleep(MINUTE * size.minutes + ms(100)).await;
    let html = page.html();
    drop((clients, users, import, tasks));
    monitor.shutdown().await;
    Ok(html)
}

/// A machine with a steady load, so that screenshots don't depend on the real one.
fn machine() -> impl SystemSource {
    let mut cpu = Cpu { cores: 4, ..Cpu::default() };
    move || {
        cpu.busy += ms(230);
        cpu.idle += ms(770);
        let mut system = System::default();
        system.cpu = Ok(cpu);
        system.memory = Ok(Memory { total: 8 << 30, available: 5 << 30, ..Memory::default() });
        system.process = Ok(Process { resident: 68 << 20, ..Process::default() });
        system
    }
}

impl Backend {
    fn open(
        rt: &Sim,
        number: usize,
        size: Size,
        registry: &Registry,
        profiler: &Profiler,
    ) -> Result<Self, ConfigError> {
        let name = match NAMES[number % NAMES.len()] {
            name if number < NAMES.len() => name.to_owned(),
            name => format!("{name}-{}", number / NAMES.len()),
        };
        let counts = PolicyCounts::new();
        let retry = Retry::exponential(ms(20)).jitter(Jitter::Full).max_attempts(3).any_error();
        let breaker = CircuitBreaker::builder(rt).window(40).open_for(ms(15_000)).build()?;
        let calls = ConcurrencyLimiter::new(rt, 8)?.max_waiting(40);
        let policy = Policy::builder(rt)
            .listener(counts.clone())
            .retry(retry.build()?)
            .breaker(&breaker)
            .concurrency_limit(&calls)
            .timeout(ms(800))
            .build()?;
        let cache = Arc::new(TtlCache::builder(2_000).default_ttl(MINUTE).build(rt)?);
        let watched = Arc::clone(&cache);
        registry.watch(&name, move || watched.stats())?;
        registry.watch(&name, move || counts.clone())?;
        registry.watch(&name, move || breaker.stats())?;
        registry.watch(&name, move || calls.stats())?;
        let labels = ["method", "route", "status"];
        let options = HistogramOptions::new();
        Ok(Self {
            rt: rt.clone(),
            number,
            size,
            route: format!("/{name}/{{id}}"),
            policy,
            cache,
            requests: registry.counters("http_server_requests_total", "Requests.", labels)?,
            seconds: registry.histograms(
                "http_server_request_seconds",
                "Time until the head of the response.",
                ["route"],
                &options,
            )?,
            profiler: profiler.clone(),
        })
    }

    /// Clients send requests, in waves.
    async fn serve(self) {
        let backend = Arc::new(self);
        let mut tasks = Vec::new();
        // Many backends share the load of three.
        let pause = 0.25 * backend.size.backends as f64 / 3.0;
        loop {
            let seconds = backend.rt.now().as_nanos() as f64 / 1e9;
            let wave = 1.0 + 0.6 * (seconds / 130.0 + backend.number as f64).sin();
            backend.rt.sleep(Duration::from_secs_f64(pause / wave)).await;
            let request = Arc::clone(&backend);
            tasks.retain(|task: &mtaio::Task<()>| !task.is_finished());
            tasks.push(backend.rt.spawn(async move { request.answer().await }));
        }
    }

    async fn answer(&self) {
        let begun = self.rt.now();
        let id = self.rt.entropy() % 40 * (self.rt.entropy() % 4);
        let request = async {
            self.profiler.span("authenticate").trace(self.rt.sleep(ms(2))).await;
            let load = || self.policy.run(async |_: Attempt| self.ask().await);
            let load = self.profiler.span("load").trace(self.cache.get_or_load(&id, load));
            let answer = load.await;
            self.profiler.span("render").trace(self.rt.sleep(ms(1 + id % 5))).await;
            answer.is_ok()
        };
        let name = format!("GET {}", self.route);
        let is_answered = self.profiler.span(name).trace(request).await;
        let status = if is_answered { "200" } else { "503" };
        self.requests.with(["GET", &self.route, status]).inc();
        self.seconds.with([&self.route]).record_duration(self.rt.now() - begun);
    }

    /// Asks the backend. The first one fails now and then, and the second one is slow at the end.
    async fn ask(&self) -> Result<u64, &'static str> {
        let minute = self.rt.now().as_nanos() / MINUTE.as_nanos() as u64;
        let minute = minute + 15 - u64::from(self.size.minutes);
        let is_slow = self.number % 9 == 1 && minute >= 13;
        let took = if is_slow { 3_000 } else { 4 + self.rt.entropy() % 40 };
        self.profiler.span("query").trace(self.rt.sleep(ms(took))).await;
        let is_down = self.number.is_multiple_of(9) && [5, 14, 15].contains(&minute);
        if is_down && !self.rt.entropy().is_multiple_of(10) { Err("down") } else { Ok(minute) }
    }
}
