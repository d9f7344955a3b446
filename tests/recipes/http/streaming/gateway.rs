//! The gateway, with providers that follow a plan.

use std::cell::RefCell;
use std::rc::Rc;

use mtaio_test::Census;

use crate::support::Service;

recipe!("examples/recipes/streaming_gateway.rs", chat);

pub(super) const STREAMS: usize = MAX_STREAMS as usize;
pub(super) const QUOTA: usize = DAILY_TOKENS as usize;

pub(super) const PRIMARY: Service = Service("primary");
pub(super) const BACKUP: Service = Service("backup");

/// Returns the reply of a provider to a prompt.
type Plan = dyn Fn(&str, &str) -> Chunks;

thread_local! {
    static PROVIDERS: RefCell<Option<(DynRuntime, Rc<Plan>, Census)>> = const { RefCell::new(None) };
}

async fn chat(host: &str, prompt: &str) -> anyhow::Result<Chunks> {
    let providers = || PROVIDERS.with_borrow(Clone::clone).unwrap();
    let rt = providers().0;
    (if host == PRIMARY.0 { PRIMARY } else { BACKUP }).call_on(&rt, 0).await?;

    let (_, plan, open) = providers();
    let alive = open.enter();
    Ok(plan(host, prompt).inspect(move |_| _ = &alive).boxed())
}

pub(super) struct Gateway {
    router: Router,
    pub(super) registry: Registry,
    /// The streams that the providers are sending.
    pub(super) open: Census,
}

impl Gateway {
    /// The runtime must run all tasks on this thread.
    pub(super) fn new(rt: &impl Runtime, plan: impl Fn(&str, &str) -> Chunks + 'static) -> Self {
        let open = Census::default();
        PROVIDERS.set(Some((DynRuntime::new(rt), Rc::new(plan), open.clone())));

        let registry = Registry::new();
        let hosts = vec![PRIMARY.0.to_owned(), BACKUP.0.to_owned()];
        Self { router: router(rt, &registry, hosts).unwrap(), registry, open }
    }

    /// The router behind an authentication that finds `tenant`.
    pub(super) fn router_for(&self, tenant: &str) -> Router {
        self.router.clone().layer(Extension(tenant.to_owned()))
    }

    /// The number of requests that the metrics have counted with `status`.
    pub(super) fn requests(&self, status: &str) -> usize {
        let metrics = self.registry.gather();
        let samples = &metrics.family("http_server_requests_total").unwrap().samples;
        let matching = samples.iter().filter(|sample| sample.labels.get("status") == Some(status));
        matching.map(|sample| sample.value.as_f64() as usize).sum()
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        PROVIDERS.take();
    }
}
