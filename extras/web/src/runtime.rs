use std::time::{Duration, SystemTime};

use mtaio_runtime::__private::RandomKeys;
use mtaio_runtime::{Detached, Instant, Runtime, TaskName};

use crate::{WebSleep, js, tasks};

/// The JavaScript event loop of a page, worker or server, as a [`Runtime`].
///
/// Pass `&Web` wherever a runtime is needed, even in a `static`. There is nothing to start, and it never shuts down.
///
/// On Cloudflare Workers, requests can't share every component, and a shared cache needs a
/// precaution: see [Cloudflare Workers](crate#cloudflare-workers).
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
/// # use mtaio_runtime as mtaio;
/// use mtaio::{Runtime, RuntimeExt};
/// use mtaio_web::Web;
///
/// # async fn example() {
/// let start = Web.now();
/// Web.sleep(Duration::from_millis(300)).await;
/// assert!(Web.now() - start >= Duration::from_millis(300));
/// # }
/// ```
#[doc(alias = "browser")]
#[doc(alias = "JavaScript")]
#[doc(alias = "wasm")]
#[derive(Clone, Copy, Debug, Default)]
pub struct Web;

impl Runtime for Web {
    type Sleep = WebSleep;

    #[inline]
    fn now(&self) -> Instant {
        now()
    }

    fn wall_clock(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(js::unix_millis() as u64)
    }

    fn entropy(&self) -> u64 {
        RandomKeys::seed(random);
        random()
    }

    fn id_entropy(&self) -> u64 {
        self.entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> WebSleep {
        WebSleep::new(deadline)
    }

    fn spawn_detached<F>(&self, _name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        tasks::spawn(Detached::new(future));
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        // There are no other threads, so the job runs between tasks.
        tasks::spawn(async move { job() });
    }
}

pub(crate) fn random() -> u64 {
    // A JavaScript number has only 53 bits of precision.
    let half = || (js::random() * (1_u64 << 32) as f64) as u64;
    half() << 32 | half()
}

/// The clock starts at one day, so that earlier instants can be represented.
const START: Instant = Instant::from_nanos(24 * 60 * 60 * 1_000_000_000);

#[inline]
pub(crate) fn now() -> Instant {
    START + Duration::from_nanos((js::monotonic_millis() * 1e6) as u64)
}
