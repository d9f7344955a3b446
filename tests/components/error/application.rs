//! An axum application that uses a cache, a policy, a pipeline, an executor and a scope, in four
//! styles of error.

use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{Request, StatusCode};
use axum::routing::get;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{BoxOpened, pipeline};
use mtaio::policy::{Policy, Retry};
use mtaio::{DynRuntime, ResourceScope, TaskExecutor, TtlCache, with_causes};
use mtaio_sim::Sim;
use tower_service::Service;

use super::{BoxError, NotFound, ROOT_CAUSE, ShopError, is_not_found, not_found};

const ROUTES: [&str; 7] =
    ["policy", "executor", "scope", "pipeline", "cache", "cached-policy", "everything"];

type Log = Arc<Mutex<Vec<String>>>;

/// What an application does with its error type.
trait Style: Sized {
    fn as_std(&self) -> &(dyn Error + 'static);

    /// Whether it is the very error that the lookup returned.
    fn is_original(&self) -> bool;

    fn log_line(&self) -> String {
        with_causes(self.as_std())
    }
}

impl Style for anyhow::Error {
    fn as_std(&self) -> &(dyn Error + 'static) {
        &**self
    }

    fn is_original(&self) -> bool {
        self.is::<NotFound>()
    }

    fn log_line(&self) -> String {
        format!("{self:#}")
    }
}

impl Style for eyre::Report {
    fn as_std(&self) -> &(dyn Error + 'static) {
        &**self
    }

    fn is_original(&self) -> bool {
        self.is::<NotFound>()
    }

    fn log_line(&self) -> String {
        format!("{self:#}")
    }
}

impl Style for BoxError {
    fn as_std(&self) -> &(dyn Error + 'static) {
        &**self
    }

    fn is_original(&self) -> bool {
        self.is::<NotFound>()
    }
}

impl Style for ShopError {
    fn as_std(&self) -> &(dyn Error + 'static) {
        self
    }

    fn is_original(&self) -> bool {
        matches!(self, Self::NotFound(_))
    }
}

fn respond(log: &Log, route: &str, result: Result<u32, impl Style>) -> StatusCode {
    let Err(error) = result else { return StatusCode::OK };
    log.lock().unwrap().push(error.log_line());

    // A cache shares the error, so behind one it is a source.
    let is_found = match route {
        "cache" | "cached-policy" | "everything" => is_not_found(error.as_std()),
        _ => error.is_original(),
    };
    if is_found { StatusCode::NOT_FOUND } else { StatusCode::INTERNAL_SERVER_ERROR }
}

async fn check(mut router: Router, log: &Log) {
    for route in ROUTES {
        for (id, status) in [(1, StatusCode::OK), (7, StatusCode::NOT_FOUND)] {
            let request = Request::get(format!("/{route}/{id}")).body(Body::empty()).unwrap();
            assert_eq!(router.call(request).await.unwrap().status(), status, "/{route}/{id}");
        }

        let line = log.lock().unwrap().pop().unwrap();
        assert!(line.ends_with(ROOT_CAUSE), "{route}: {line}");
        assert_eq!(line.matches("no such item").count(), 1, "{route}: {line}");
    }
}

macro_rules! applications {
    ($($style:ident: $error:ty,)*) => {$(
        mod $style {
            use super::*;

            type Result<T> = std::result::Result<T, $error>;

            struct App {
                rt: DynRuntime,
                policy: Policy<$error>,
                prices: Arc<TtlCache<u32, u32>>,
                executor: TaskExecutor,
                lookup: BoxOpened<u32, u32, $error>,
                checkout: BoxOpened<u32, u32, $error>,
            }

            async fn look_up(id: u32) -> Result<u32> {
                if id == 7 { Err(not_found().into()) } else { Ok(4) }
            }

            impl App {
                async fn new(rt: DynRuntime) -> Result<Self> {
                    let policy = Policy::builder(&rt).retry(Retry::builder().any_error().build().unwrap());
                    let policy = policy.timeout(Duration::from_secs(1)).build().unwrap();
                    let prices = Arc::new(TtlCache::new(&rt, 100).unwrap());

                    let (cache, supplier) = (Arc::clone(&prices), policy.clone());
                    let price = async move |id: u32| -> Result<u32> {
                        let load = async || supplier.run(async |_| look_up(id).await).await.flatten_err();
                        Ok(cache.get_or_load(&id, load).await.flatten_err()?)
                    };
                    let checkout = pipeline::<$error>().then(price).open(&rt).await?;
                    let lookup = pipeline::<$error>().then(look_up).open(&rt).await?;

                    Ok(Self { executor: TaskExecutor::new(&rt), rt, policy, prices, lookup, checkout })
                }

                async fn price(&self, route: &str, id: u32) -> Result<u32> {
                    let fetch = || self.policy.run(move |_| look_up(id));
                    let price = match route {
                        "policy" => fetch().await.flatten_err()?,
                        "executor" => self.executor.map([1, id], look_up).await.flatten_err()?[1],
                        "scope" => {
                            let scope = ResourceScope::new(&self.rt);
                            scope.run(async |_| look_up(id).await).await.into_result().flatten_err()?
                        }
                        "pipeline" => self.lookup.process(id).await.flatten_err()?,
                        "cache" => self.prices.get_or_load(&id, || look_up(id)).await.flatten_err()?,
                        "cached-policy" => self.prices.get_or_load(&id, fetch).await.flatten_err()?,
                        _ => self.checkout.process(id).await.flatten_err()?,
                    };
                    Ok(price)
                }
            }

            #[test]
            fn every_route_responds_with_404_and_logs_the_root_cause() {
                Sim::run(0, async |rt| {
                    let app = App::new(DynRuntime::new(&rt)).await.unwrap();
                    let log = Log::default();

                    let mut router = Router::new();
                    for route in ROUTES {
                        let log = Arc::clone(&log);
                        let handler = move |State(app): State<Arc<App>>, Path(id)| async move {
                            respond(&log, route, app.price(route, id).await)
                        };
                        router = router.route(&format!("/{route}/{{id}}"), get(handler));
                    }
                    check(router.with_state(Arc::new(app)), &log).await;
                });
            }
        }
    )*};
}

applications! {
    with_anyhow: anyhow::Error,
    with_eyre: eyre::Report,
    with_a_box: BoxError,
    with_an_enum: ShopError,
}
