use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use tower_service::Service;

use super::access::Access;
use super::bulk::BulkActions;
use super::reply::{Failure, html_response, json_response, quote, within};
use super::route::Route;
use super::{actions, overview, queries};
use crate::queue::Shared;

/// How long a request for one queue waits for its store.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

/// A tower service with a web page and a JSON API for job queues. Clones are cheap.
///
/// It needs a [password](super::AdminBuilder::password) or
/// [your own check](super::AdminBuilder::authorize). Every admitted user sees job ids, keys, groups
/// and error messages. The service is read-only and hides payloads, unless you call
/// [`allow_actions`](super::AdminBuilder::allow_actions) or
/// [`show_payloads`](super::AdminBuilder::show_payloads).
///
/// It serves the page at `/`. To mount it elsewhere, use a router that strips the prefix, as axum's `nest_service` does.
/// The [module](super) describes the routes and their JSON.
///
/// # Security
///
/// - To have both viewers and operators, build two services and mount them at different paths.
/// - Every action is logged at `INFO`, with its filter and its number of jobs.
/// - Actions require `Content-Type: application/json`, so a form on another site can't trigger
///   them. Keep the service outside a CORS layer that allows other origins.
/// - The page loads nothing from other sites, and treats all data as text. Its
///   `Content-Security-Policy` allows only its own script and styles, and forbids frames.
/// - Filters never search payloads or other hidden values. But an error message can quote a
///   payload, as a decoding error does.
///
/// # Reading the page
///
/// The table of errors covers the jobs that await a retry, and dead jobs. Errors share a row if
/// they have the same [pattern](crate::ErrorCount::pattern). Recent errors come first. An error is
/// *recent* if one of its jobs awaits a retry, or has died within the last hour. The rows keep
/// their order while the page is open, and new errors are added at the end.
///
/// **Retry all** requeues an error's dead jobs, however old, and makes those that await a retry
/// due. Sleeping, snoozed and scheduled jobs keep waiting. **Retry several** does the same for the
/// errors that you select.
///
/// In a list of jobs, a bulk action first counts its jobs, and asks you to confirm. It spares the
/// jobs that are pushed, or die, while you read the question. If more jobs match than you have
/// confirmed, it changes none, and asks again. If there are too many to count in 5 s, the question
/// says "at least", and the number is no limit.
///
/// A store doesn't distinguish a removed job from a cancelled one, so the page shows both as
/// **cancelled or removed** for as long as the id is remembered.
///
/// The status at the top says how current the numbers are. Times are in your browser's time zone,
/// and name it.
///
/// | status | meaning |
/// | --- | --- |
/// | Live | all counts in the view are less than 30 s old. "As of" is the time of the oldest |
/// | Counts up to 50 s old | there are many queues, or the service is slow to respond |
/// | Can't read the store | a store failed or timed out. Its queues show the error, not counts |
/// | No data | the page can't reach the service |
/// | Paused | after **Pause updates**, only another view or an action loads. Jobs keep running |
///
/// **First seen** is a range, because stores don't list when an attempt failed: the error began
/// after its oldest job was pushed, and before its first job died. Jobs that have since succeeded
/// or been removed don't count.
///
/// A queue is marked as **behind** once its next job has waited for a minute. It then also shows
/// its longest running attempt, which may be blocking its workers. Any other queue shows that
/// attempt once it has run for five minutes.
///
/// If another `Content-Security-Policy` blocks its script, the page says so, and shows the header
/// to send.
///
/// # Load on the store
///
/// All pages on one instance share the overview. On average, it reads at most four queues' counts
/// and 1,000 jobs per second, apart from the first reading and those after an action. The running
/// jobs of a queue that is behind are read at most every 10 s. In addition, the overview reads up
/// to 1,000 running jobs of each other queue, at most once a minute.
///
/// A page with an open queue also reads its lists every 10 s, and less often if it filters many
/// jobs. A hidden page reads nothing. On PostgreSQL, the counts can lag other instances by about
/// 15 s.
///
/// # Limitations
///
/// - A new error can take 30 s to appear, or minutes if there are many dead or delayed jobs.
/// - The overview reads only each queue's oldest 20,000 dead jobs and next 5,000 delayed jobs. It
///   says so if there are more.
/// - A failed job disappears from the table of errors once its retry is due, even if its queue is
///   paused.
/// - **Retry all** in the table of errors across queues isn't limited to the count that it shows.
/// - The service shows only the queues that you add to it. It doesn't discover other queues in the
///   store.
/// - Schedules are not stored, so the service shows only the schedules that run in its own process.
///   To find a schedule's `last_run`, the service checks only the last 100 scheduled times, and the
///   runs that this instance has triggered.
/// - Some proxies decode `%2F` in a path, or reject `%00`. Behind such a proxy, you can't open a
///   job whose id contains a slash or NUL.
///
/// # Examples
///
/// ```
/// use http::Request;
/// use mtaio_jobs::admin::Admin;
/// use mtaio_jobs::{JobQueue, MemoryStore};
/// use tower_service::Service;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let password = "open sesame";
/// let store = MemoryStore::new();
/// let mails = JobQueue::<String>::builder("mails").build(&rt, store.clone())?;
/// let exports = JobQueue::<u64>::builder("exports").build(&rt, store)?;
/// let mut admin = Admin::builder().queue(&mails).queue(&exports).password(password).build()?;
/// // With axum: `router.nest_service("/admin", admin)`
///
/// exports.push(&17).await?;
/// # let login = "Basic Om9wZW4gc2VzYW1l";
/// let request = Request::get("/queues/exports").header("authorization", login);
/// let response = admin.call(request.body(())?).await?;
/// let queue: serde_json::Value = serde_json::from_str(response.body())?;
/// assert_eq!(queue["counts"]["waiting"], 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[doc(alias("dashboard", "web ui"))]
#[derive(Clone)]
#[must_use = "a service does nothing until a server calls it"]
pub struct Admin {
    pub(super) settings: Arc<Settings>,
}

pub(super) struct Settings {
    pub(super) access: Access,
    pub(super) page: String,
    pub(super) queues: Vec<Arc<Shared>>,
    pub(super) allows_actions: bool,
    pub(super) shows_payloads: bool,
    pub(super) bulk: BulkActions,
    pub(super) cache: Arc<overview::Cache>,
}

/// The body of a request is never read.
impl<B> Service<Request<B>> for Admin {
    type Response = Response<String>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<String>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let (request, _body) = request.into_parts();
        let settings = Arc::clone(&self.settings);
        Box::pin(async move {
            Ok(settings.respond(&request).await.unwrap_or_else(Failure::into_response))
        })
    }
}

impl Settings {
    async fn respond(&self, request: &Parts) -> Result<Response<String>, Failure> {
        if let Some(refusal) = self.access.refusal(request) {
            return Ok(refusal);
        }

        let route = Route::parse(&request.uri)?;
        self.admit(&route, request)?;
        let body = match route {
            Route::Page => return Ok(html_response(self.page.clone())),
            Route::Queues => queries::all_queues(&self.queues).await,
            Route::Overview => overview::report(&self.queues, &self.cache, &self.bulk).await,
            Route::Find(id) => queries::find(&self.queues, &id).await,
            Route::Bulk(name, plan) => {
                self.bulk.start(self.queue(&name)?, *plan, &self.cache).await?
            }
            Route::BulkStatus(name) => self.bulk.status(self.queue(&name)?),
            Route::Query(name, query) => {
                let queue = self.queue(&name)?;
                within(queue, STORE_TIMEOUT, queries::run(queue, query, self.shows_payloads))
                    .await?
            }
            Route::Action(name, action) => {
                let queue = self.queue(&name)?;
                let reply =
                    within(queue, STORE_TIMEOUT, actions::run(queue, action, &self.bulk)).await;
                self.cache.after_action(queue);
                reply?
            }
        };
        Ok(json_response(&body))
    }

    /// Checks the method, and whether an action is allowed.
    fn admit(&self, route: &Route, request: &Parts) -> Result<(), Failure> {
        let method = &request.method;
        match route {
            Route::Action(..) | Route::Bulk(..) if method != Method::POST => {
                Err(Failure::wrong_method(method.as_str(), "POST"))
            }
            Route::Action(..) | Route::Bulk(..) if !self.allows_actions => {
                let message = "the admin service is read-only: build it with `allow_actions()`";
                Err(Failure::new(StatusCode::FORBIDDEN, message))
            }
            Route::Action(..) | Route::Bulk(..) => require_json(request),
            _ if method == Method::GET || method == Method::HEAD => Ok(()),
            _ => Err(Failure::wrong_method(method.as_str(), "GET, HEAD")),
        }
    }

    fn queue(&self, name: &str) -> Result<&Arc<Shared>, Failure> {
        let found = self.queues.iter().find(|queue| queue.info.name() == name);
        found.ok_or_else(|| Failure::not_found("queue", name))
    }
}

/// Prevents cross-site request forgery: a form can't send this content type, and a script on another origin needs a
/// CORS preflight, which this service rejects.
fn require_json(request: &Parts) -> Result<(), Failure> {
    let value =
        request.headers.get(CONTENT_TYPE).map(|value| String::from_utf8_lossy(value.as_bytes()));
    let media_type = value.as_deref().and_then(|value| value.split(';').next()).unwrap_or_default();
    if media_type.trim().eq_ignore_ascii_case("application/json") {
        return Ok(());
    }
    let message =
        format!("invalid `Content-Type`: {}, expected application/json", quote(media_type));
    Err(Failure::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message))
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Settings { queues, allows_actions, shows_payloads, .. } = &*self.settings;
        let names: Vec<&str> = queues.iter().map(|queue| queue.info.name()).collect();
        f.debug_struct("Admin")
            .field("queues", &names)
            .field("allow_actions", allows_actions)
            .field("show_payloads", shows_payloads)
            .finish()
    }
}
