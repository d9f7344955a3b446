use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::StatusCode;
use http::request::Parts;
use mtaio::keyed::PerKey;
use mtaio::monitor::{AdaptiveRateGauge, PolicyCounts, Registry};
use mtaio::policy::{
    Endpoints, EndpointsBuilder, LogErrors, OnlyRetryable, Policy, PolicySettings,
};
use mtaio::settings::{Change, Reload, ServiceSettings};
use mtaio::{ConfigError, DynRuntime, Runtime};
use tower_layer::Layer;

use super::base_url::{BaseUrl, warn_about_invalid_ports};
use super::cause::{self};
use super::error::Failure;
use super::hosts::{Counted, HostPolicy, HostStats, IsKind, Shared};
use super::repeat::{Cloned, Streaming};
use super::service::ClientService;
use super::serving::LastSuccess;

/// Adds retries, timeouts and a circuit breaker per host to a client.
///
/// The [module docs](super) explain what is retried. Each authority (host and port) has its own policy, so a host that
/// is down doesn't affect the others. All services created by a layer or its clones share the policies.
///
/// # Examples
///
/// ```
/// use http::Request;
/// use mtaio_http::ClientLayer;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let down = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(true));
/// # let http_client = tower::service_fn(move |_: Request<String>| {
/// #     let was_down = down.swap(false, std::sync::atomic::Ordering::Relaxed);
/// #     let status = if was_down { 503 } else { 200 };
/// #     std::future::ready(http::Response::builder().status(status).body(String::new()))
/// # });
/// let client = ClientLayer::new(&rt)?.wrap(http_client);
///
/// // The first attempt gets 503, and the retry succeeds.
/// let request = Request::get("http://users.internal/1").body(String::new())?;
/// assert_eq!(client.send(request).await?.status(), 200);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
#[doc(alias = "retry")]
#[doc(alias = "resilience")]
#[doc(alias = "circuit breaker")]
pub struct ClientLayer<C = Cloned, const COVERS_BODIES: bool = false> {
    shared: Shared,
    body: PhantomData<fn(C)>,
}

fn is_kind<E, F>(is_kind: F) -> Arc<IsKind>
where
    E: 'static,
    F: Fn(&E) -> bool + Send + Sync + 'static,
{
    Arc::new(move |error| error.downcast_ref().is_some_and(&is_kind))
}

impl ClientLayer {
    /// Creates a layer with the default [`PolicySettings`] for each authority: a circuit breaker, and up to 3 attempts
    /// of 10 s each, within 30 s in total.
    ///
    /// # Errors
    ///
    /// Never fails, since the defaults are valid.
    pub fn new<R: Runtime>(rt: &R) -> Result<Self, ConfigError> {
        Self::with_settings(rt, &PolicySettings::default())
    }

    /// Creates a layer with these settings for each authority. They can be loaded from a
    /// [file](mtaio::settings::ServiceSettings), and [changed](Self::apply) while the client is in use.
    ///
    /// Timeouts cover a request up to the response head. For the body, see [`cover_bodies`](Self::cover_bodies).
    ///
    /// With [`adaptive_rate`](PolicySettings::adaptive_rate), each authority or [key](Self::key_by)
    /// gets a rate of its own. It learns from 429s, and from other [failures](Self::failure_if) that
    /// have a `Retry-After`. All [`upstreams`](Self::upstreams) of a key share one rate.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a setting is out of range.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::policy::PolicySettings;
    /// use mtaio_http::ClientLayer;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let mut settings = PolicySettings::default();
    /// let layer = ClientLayer::with_settings(&rt, &settings)?;
    ///
    /// settings.timeout = Some(Duration::from_millis(800));
    /// layer.apply(&settings)?;
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap();
    /// ```
    pub fn with_settings<R: Runtime>(
        rt: &R,
        settings: &PolicySettings,
    ) -> Result<Self, ConfigError> {
        let settings = settings.clone();
        Self::per_authority(rt, move |rt, _authority| {
            let counts = PolicyCounts::new();
            let policy = Policy::builder(rt).listener(counts.clone());
            let policy = policy.settings(&settings, LogErrors(OnlyRetryable))?.build()?;
            Ok((policy, Some(counts)))
        })
    }

    /// Creates a layer with a custom policy for each authority.
    ///
    /// `make` gets the authority, such as `users.internal:8080`. It is also called immediately with `None`, for the
    /// fallback policy that all authorities beyond the first 10,000 share.
    ///
    /// `Retry-After` and [`permanent_if`](Self::permanent_if) only apply to a retry with
    /// `only_retryable`.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `make` fails for the fallback policy. If it fails for an authority, the error is
    /// logged, and the request fails with [`Failure::Permanent`].
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use http::Request;
    /// use mtaio::policy::{Policy, Retry};
    /// use mtaio_http::ClientLayer;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let hung_server = tower::service_fn(|_: Request<String>| {
    /// #     std::future::pending::<std::io::Result<http::Response<String>>>()
    /// # });
    /// let retry = Retry::builder().only_retryable().build()?;
    /// let layer = ClientLayer::with_policy(&rt, move |rt, _authority| {
    ///     Policy::builder(rt).deadline(Duration::from_secs(2)).retry(retry.clone()).build()
    /// })?;
    /// let client = layer.wrap(hung_server);
    ///
    /// let request = Request::get("http://users.internal/1").body(String::new())?;
    /// assert!(client.send(request).await.is_err_and(|error| error.is_timeout()));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn with_policy<R, F>(rt: &R, make: F) -> Result<Self, ConfigError>
    where
        R: Runtime,
        F: Fn(&DynRuntime, Option<&str>) -> Result<Policy<Failure>, ConfigError>
            + Send
            + Sync
            + 'static,
    {
        Self::per_authority(rt, move |rt, authority| Ok((make(rt, authority)?, None)))
    }

    fn per_authority<R, F>(rt: &R, make: F) -> Result<Self, ConfigError>
    where
        R: Runtime,
        F: Fn(&DynRuntime, Option<&str>) -> Result<Counted, ConfigError> + Send + Sync + 'static,
    {
        let rt = DynRuntime::new(rt);
        let beyond = make(&rt, None)?;
        let sample = beyond.0.clone();
        let make = move |rt: &DynRuntime, authority: Option<&String>| {
            let (policy, counts) = match authority {
                Some(authority) => make(rt, Some(authority.as_str()))?,
                None => beyond.clone(),
            };
            let has_max_silence = policy.has_max_silence().into();
            Ok(HostPolicy {
                policy,
                counts,
                has_max_silence,
                version: AtomicU64::new(0),
                last_success: LastSuccess::default(),
            })
        };
        let shared = Shared {
            policies: PerKey::builder(&rt).build(make)?,
            rt,
            sample,
            latest: Arc::default(),
            responses: Arc::default(),
            hidden_ports: Arc::default(),
            key: None,
            is_failure: Arc::new(is_transient),
            is_permanent: None,
            is_unsent: None,
            is_body_error: None,
            root_cause: cause::DEFAULT,
            endpoints: None,
            own_endpoints: None,
            idle_timeout: None,
        };
        Ok(Self { shared, body: PhantomData })
    }
}

impl<C, const COVERS_BODIES: bool> ClientLayer<C, COVERS_BODIES> {
    /// Wraps `client`. This is the same as [`Layer::layer`], without having to import that trait.
    pub fn wrap<I>(&self, client: I) -> ClientService<I, C, COVERS_BODIES> {
        ClientService::new(client, self.shared.clone())
    }

    /// Accepts bodies that don't implement `Clone`. A request is then retried only if its body is empty.
    ///
    /// Use it for `BoxBody`, and for the body types of axum, reqwest and tonic.
    pub fn streaming(self) -> ClientLayer<Streaming, COVERS_BODIES> {
        ClientLayer { shared: self.shared, body: PhantomData }
    }

    /// Updates the settings of all policies. Requests in flight keep the settings that they started with, and circuit
    /// breakers and retry budgets keep their counts.
    ///
    /// If [`with_policy`](ClientLayer::with_policy) wrapped an authority's settings in a shorter `deadline` or
    /// `timeout` that conflicts with the new ones, that authority keeps its old settings.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a setting is out of range, or if [`with_policy`](ClientLayer::with_policy) built the policies
    /// without [`PolicySettings`]. Nothing is changed in that case.
    #[doc(alias = "reload")]
    pub fn apply(&self, settings: &PolicySettings) -> Result<(), ConfigError> {
        // Hold the lock throughout, so that concurrent updates don't interleave.
        let latest = &*self.shared.latest;
        let mut present = latest.settings.lock();
        self.shared.sample.apply(settings)?;
        *present = Some(settings.clone());
        latest.version.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Notices a host that hangs even if callers leave before the attempt's timeout. Once they have
    /// waited for `limit` without any request succeeding there, abandoned requests count as
    /// failures. Default: they never do, except that [`upstreams`](Self::upstreams) have a limit of
    /// 10 s.
    ///
    /// **On a quiet, slow host, one impatient client can lock out the others.** The setting also
    /// misses callers who wait less than a tenth of `limit`, and one busy key in a cache's
    /// `get_or_refresh`. See
    /// [`BreakerBuilder::max_silence`](mtaio::policy::BreakerBuilder::max_silence).
    ///
    /// It applies to the breakers, which the layer shares with its clones, and to this layer's
    /// [`upstreams`](Self::upstreams). For [`upstream_endpoints`](Self::upstream_endpoints), set
    /// [their own](EndpointsBuilder::max_silence). [`apply`](Self::apply) doesn't change it.
    ///
    /// With `mtaio-hyper`, time spent waiting for the request's own body doesn't count, except in
    /// gRPC. Other clients don't report a stalled upload, so buffer a caller's body for them.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `limit` is zero or more than 100 years, or if
    /// [`with_policy`](ClientLayer::with_policy) built the policies without [`PolicySettings`].
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use http::Request;
    /// use mtaio::time::timeout;
    /// use mtaio_http::ClientLayer;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let hung_server = tower::service_fn(|_: Request<String>| {
    /// #     std::future::pending::<std::io::Result<http::Response<String>>>()
    /// # });
    /// let client = ClientLayer::new(&rt)?.max_silence(Duration::from_secs(10))?.wrap(hung_server);
    /// let request = Request::get("http://users.internal/1").body(String::new())?;
    ///
    /// // These callers leave long before an attempt would time out.
    /// for _ in 0..50 {
    ///     let _gave_up = timeout(&rt, Duration::from_secs(2), client.send(request.clone())).await;
    /// }
    ///
    /// // The circuit breaker has opened anyway.
    /// assert!(client.send(request).await.is_err_and(|error| error.policy().is_refused()));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn max_silence(self, limit: Duration) -> Result<Self, ConfigError> {
        let Shared { sample, latest, own_endpoints, .. } = &self.shared;
        let _checked = sample.clone().max_silence(limit)?;

        let settings = latest.settings.lock();
        *latest.max_silence.lock() = Some(limit);
        latest.version.fetch_add(1, Ordering::Release);
        drop(settings);

        if let Some(endpoints) = own_endpoints {
            endpoints.set_max_silence(limit);
        }
        Ok(self)
    }

    /// Exports each host's metrics to `registry`, with the labels `name="<name>"` and `key="<host>"`: its
    /// [`PolicyCounts`], its adaptive rate, and circuit breaker metrics such as `mtaio_breaker_state`.
    ///
    /// If the port of a malformed URL may be the start of a password, `key` hides the port, as in
    /// `svc:***`. Other hidden ports of the same host are numbered: `svc:*** #1`, and so on. Logs
    /// use the same names.
    ///
    /// `mtaio_client_responses_total` counts the requests to all hosts by how they ended, after any
    /// retries. It is left out if another layer has it under this name, or if the registry has no
    /// room for it.
    ///
    /// For custom policies from [`with_policy`](ClientLayer::with_policy), only the breakers and rates are exported. Set
    /// a `PolicyCounts` as their listener to get the rest. The layer's [upstreams](Self::upstreams) are exported too.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `name` is taken, see [`Registry::watch_per_key`].
    #[doc(alias = "metrics")]
    pub fn watch(&self, registry: &Registry, name: &str) -> Result<(), ConfigError> {
        let stats = |host: &HostPolicy| {
            let rate = AdaptiveRateGauge(host.policy.adaptive_rate());
            HostStats(host.counts.clone(), host.policy.breaker_stats(), rate)
        };
        registry.watch_per_key(name, &self.shared.policies, stats)?;
        if let Some(endpoints) = self.shared.endpoints.clone() {
            registry.watch(name, move || endpoints.stats())?;
        }

        self.shared.responses.watch(registry, name);
        Ok(())
    }

    /// Sends every request to one of `urls`, and fails over between them in order of preference.
    ///
    /// This is shorthand for [`upstream_endpoints`](Self::upstream_endpoints) with [`Endpoints::in_order`].
    /// Each endpoint is named after its host.
    ///
    /// A 429 may apply to only one tenant, so its `Retry-After` delays that request, and makes the host
    /// the last choice for the others until it serves one of them. The host is paused for all
    /// requests, for up to 60 s, once it has responded with 429 for a second without serving any
    /// request. A `Retry-After` on a 5xx response, or a pushback in gRPC trailers, pauses the host
    /// immediately.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the list is empty, or if a URL is not a valid [`BaseUrl`].
    ///
    /// # Examples
    ///
    /// ```
    /// use http::Request;
    /// use mtaio_http::ClientLayer;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let http_client = tower::service_fn(async |request: Request<String>| {
    /// #     let status = if request.uri() == "https://us.example/v1/users/1" { 200 } else { 503 };
    /// #     http::Response::builder().status(status).body(String::new())
    /// # });
    /// let regions = ["https://eu.example/v1", "https://us.example/v1"];
    /// let client = ClientLayer::new(&rt)?.upstreams(regions)?.wrap(http_client);
    ///
    /// // The first region is down, so this goes on to `https://us.example/v1/users/1`.
    /// let request = Request::get("/users/1").body(String::new())?;
    /// assert_eq!(client.send(request).await?.status(), 200);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "failover")]
    #[doc(alias = "gateway")]
    #[doc(alias = "reverse proxy")]
    pub fn upstreams<U: AsRef<str>>(
        mut self,
        urls: impl IntoIterator<Item = U>,
    ) -> Result<Self, ConfigError> {
        let endpoints = self.shared.build_endpoints(in_order(urls)?)?;
        Ok(self.upstream_endpoints(&endpoints))
    }

    /// Sends every request to one of `endpoints`, whatever host it names. Keep a clone of the endpoints to
    /// [replace](Endpoints::replace) the list later.
    ///
    /// The request's path and query are appended to the endpoint's [`BaseUrl`]. Its scheme, authority and `Host` header
    /// are dropped, and its version is reset to HTTP/1.1, which lets the inner client negotiate. So a gateway can pass
    /// on a request that it has received. `Connection` is dropped too, except for `upgrade`, and several `Cookie`
    /// headers are joined into one. All other headers go to every endpoint, including credentials.
    ///
    /// A path with a `..` segment, even an encoded one, could leave the base path. Such a request isn't sent, and fails
    /// with [`Failure::Permanent`].
    ///
    /// The requests share one policy, with the key `endpoints`. A request that must not be retried moves on to another
    /// endpoint only if [nothing was sent](Self::unsent_if).
    ///
    /// For long responses, set [`cover_bodies`](Self::cover_bodies), and build the endpoints with
    /// [`probe_streams_for`](mtaio::policy::EndpointsBuilder::probe_streams_for). An endpoint
    /// whose bodies keep breaking, or ending with a gRPC server error, then stays ejected.
    ///
    /// For HTTP/2 without TLS, set the version again inside the layer, for example with tower's
    /// `map_request`. HTTP/2 has no `Upgrade` header, so to forward upgrades with a client other
    /// than `mtaio-hyper`'s, limit it to HTTP/1.1, as with reqwest's `http1_only`.
    #[doc(alias = "failover")]
    pub fn upstream_endpoints(mut self, endpoints: &Endpoints<BaseUrl>) -> Self {
        warn_about_invalid_ports(endpoints);
        self.shared.endpoints = Some(endpoints.clone());
        self
    }

    /// Keeps a request's policy in force until its response body ends or is dropped, and limits the wait for each frame
    /// to `idle_timeout`, which may be `None`. Default: the policy ends at the response head.
    ///
    /// The body becomes a [`CoveredBody`](crate::CoveredBody), which holds the concurrency permits of the policy and of
    /// the endpoint. A broken body counts as a failure of its host, and so do an idle timeout and gRPC trailers that
    /// report an outage. A body that is dropped early counts as a success.
    ///
    /// Retries and the policy's timeouts still end at the head. A response with a [failed](Self::failure_if) status has
    /// already been counted, and holds no permit.
    ///
    /// A response to `HEAD`, or with status 204 or 304, holds no permit either. To read the body
    /// with reqwest's methods, use `reqwest::Response::from(response.map(reqwest::Body::wrap))`.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `idle_timeout` is zero or more than 100 years.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use http::Request;
    /// use http_body_util::BodyExt;
    /// use mtaio::time::Elapsed;
    /// use mtaio_http::ClientLayer;
    ///
    /// # use std::{pin::Pin, task::{Context, Poll}};
    /// # struct Stalled;
    /// # impl http_body::Body for Stalled {
    /// #     type Data = bytes::Bytes;
    /// #     type Error = std::io::Error;
    /// #     fn poll_frame(
    /// #         self: Pin<&mut Self>,
    /// #         _: &mut Context<'_>,
    /// #     ) -> Poll<Option<std::io::Result<http_body::Frame<bytes::Bytes>>>> {
    /// #         Poll::Pending
    /// #     }
    /// # }
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let http_client = tower::service_fn(|_: Request<String>| {
    /// #     std::future::ready(http::Response::builder().body(Stalled))
    /// # });
    /// let client = ClientLayer::new(&rt)?.cover_bodies(Duration::from_secs(30))?.wrap(http_client);
    ///
    /// let request = Request::get("http://llm.internal/stream").body(String::new())?;
    /// let response = client.send(request).await?;
    /// assert_eq!(response.status(), 200);
    ///
    /// // The server sends nothing after the head, so reading the body times out.
    /// let body = response.into_body().collect().await;
    /// assert!(body.is_err_and(|error| error.is::<Elapsed>()));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "read timeout")]
    #[doc(alias = "server-sent events")]
    pub fn cover_bodies(
        mut self,
        idle_timeout: impl Into<Option<Duration>>,
    ) -> Result<ClientLayer<C, true>, ConfigError> {
        self.shared.idle_timeout = idle_timeout.into();
        if let Some(limit) = self.shared.idle_timeout {
            // The policy's setting has the same range.
            let _checked =
                Policy::<Failure>::builder(&self.shared.rt).idle_timeout(limit).build()?;
        }
        Ok(ClientLayer { shared: self.shared, body: PhantomData })
    }

    /// Groups requests by `key` instead of by host and port. Each key has its own policy and circuit breaker.
    ///
    /// Use it if one host serves several parties, such as your customers' webhooks, so that one failing endpoint
    /// doesn't block calls to the others. All keys beyond the first 10,000 share one policy.
    ///
    /// # Examples
    ///
    /// ```
    /// use http::Request;
    /// use http::request::Parts;
    /// use mtaio_http::ClientLayer;
    ///
    /// #[derive(Clone)]
    /// struct Customer(u64);
    ///
    /// fn customer(request: &Parts) -> String {
    ///     request.extensions.get().map_or_else(String::new, |Customer(id)| id.to_string())
    /// }
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let http_client = tower::service_fn(|request: Request<String>| {
    /// #     let status = if request.uri().path() == "/42" { 503 } else { 200 };
    /// #     std::future::ready(http::Response::builder().status(status).body(String::new()))
    /// # });
    /// let client = ClientLayer::new(&rt)?.key_by(customer).wrap(http_client);
    /// let webhook = |id| {
    ///     Request::post(format!("https://hooks.test/{id}")).extension(Customer(id)).body(String::new())
    /// };
    ///
    /// // One customer's endpoint keeps returning 503, until its circuit breaker opens.
    /// for _ in 0..50 {
    ///     let _failed = client.send(webhook(42)?).await;
    /// }
    /// assert!(client.send(webhook(42)?).await.is_err_and(|error| error.policy().is_refused()));
    /// assert_eq!(client.send(webhook(7)?).await?.status(), 200);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "webhook")]
    pub fn key_by<F>(mut self, key: F) -> Self
    where
        F: Fn(&Parts) -> String + Send + Sync + 'static,
    {
        self.shared.key = Some(Arc::new(key));
        self
    }

    /// Sets which responses count as failures. Default: 408, 425, 429, 500, 502, 503 and 504.
    ///
    /// The circuit breaker only counts those with a 5xx status. It ignores one that arrives within
    /// 250 ms if the host has served another request in the last second, so that one broken route
    /// doesn't lock out the others. [`upstreams`](Self::upstreams) count every 5xx failure.
    pub fn failure_if<F>(mut self, is_failure: F) -> Self
    where
        F: Fn(StatusCode) -> bool + Send + Sync + 'static,
    {
        self.shared.is_failure = Arc::new(is_failure);
        self
    }

    /// Sets which errors aren't worth retrying, such as an invalid URL. Default: none.
    /// [`mtaio_hyper::Client`] reports such errors by itself.
    ///
    /// **`E` must be exactly the inner service's error type, or the predicate is never called.**
    /// Under a layer that boxes errors, take a `&BoxError` and downcast it.
    ///
    /// With [`upstreams`](Self::upstreams), a request that [wasn't sent](Self::unsent_if) still moves on.
    ///
    /// [`mtaio_hyper::Client`]: ../mtaio_hyper/struct.Client.html
    pub fn permanent_if<E, F>(mut self, is_permanent: F) -> Self
    where
        E: 'static,
        F: Fn(&E) -> bool + Send + Sync + 'static,
    {
        self.shared.is_permanent = Some(is_kind(is_permanent));
        self
    }

    /// Sets which errors prove that nothing was sent, such as a refused connection. Default: none.
    /// [`mtaio_hyper::Client`] reports unsent requests by itself.
    ///
    /// **`E` must be exactly the inner service's error type, or the predicate is never called.**
    /// Under a layer that boxes errors, take a `&BoxError` and downcast it.
    ///
    /// After such an error, even a non-idempotent request is resent: up to twice, each after at most 200 ms, and within
    /// the attempt's timeout. With [`upstreams`](Self::upstreams), it goes to the next endpoint instead.
    ///
    /// The client must not follow redirects, which reqwest does by default. If a `POST` is
    /// redirected to a host that refuses the connection, the error looks the same even though the
    /// first host has executed the request. It also counts against that host.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::io::{Error, ErrorKind};
    /// use http::Request;
    /// use mtaio_http::ClientLayer;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let down = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(true));
    /// # let http_client = tower::service_fn(move |_: Request<String>| {
    /// #     let was_down = down.swap(false, std::sync::atomic::Ordering::Relaxed);
    /// #     let refused = Err(Error::from(ErrorKind::ConnectionRefused));
    /// #     std::future::ready(if was_down { refused } else { Ok(http::Response::new(String::new())) })
    /// # });
    /// // With `hyper-util`'s client, pass `hyper_util::client::legacy::Error::is_connect`.
    /// let is_unsent = |error: &Error| error.kind() == ErrorKind::ConnectionRefused;
    /// let client = ClientLayer::new(&rt)?.unsent_if(is_unsent).wrap(http_client);
    ///
    /// // The first connection is refused, so even a `POST` is sent again.
    /// let request = Request::post("http://orders.internal/").body(String::new())?;
    /// assert_eq!(client.send(request).await?.status(), 200);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// An HTTP/2 server that restarts sends `GOAWAY` with the last request it accepted. reqwest
    /// retries later requests automatically. With `hyper-util`, detect them like this:
    ///
    /// ```
    /// use std::error::Error;
    /// use std::iter::successors;
    /// use h2::Reason;
    /// use hyper_util::client::legacy;
    ///
    /// /// For `unsent_if`.
    /// fn is_unsent(error: &legacy::Error) -> bool {
    ///     let causes = successors(error.source(), |&error| error.source());
    ///     let mut errors = causes.filter_map(|cause| cause.downcast_ref::<h2::Error>()).filter(|error| error.is_remote());
    ///     error.is_connect()
    ///         || errors.any(|error| match error.reason() {
    ///             Some(Reason::NO_ERROR) => error.is_go_away(),
    ///             reason => error.is_reset() && reason == Some(Reason::REFUSED_STREAM),
    ///         })
    /// }
    /// ```
    ///
    /// [`mtaio_hyper::Client`]: ../mtaio_hyper/struct.Client.html
    pub fn unsent_if<E, F>(mut self, is_unsent: F) -> Self
    where
        E: 'static,
        F: Fn(&E) -> bool + Send + Sync + 'static,
    {
        self.shared.is_unsent = Some(is_kind(is_unsent));
        self
    }

    /// Sets which errors come from the request's own body, as when a gateway's caller disconnects
    /// during an upload. Default: none. [`mtaio_hyper::Client`] reports such errors by itself.
    ///
    /// **`E` must be exactly the inner service's error type, or the predicate is never called.**
    /// Under a layer that boxes errors, take a `&BoxError` and downcast it.
    ///
    /// The attempt fails with [`Failure::RequestBody`], which doesn't count against the host.
    ///
    /// With `mtaio-hyper`, the breaker, endpoints and adaptive limiters also ignore a timeout that
    /// occurs while the request's body is stalled, except in gRPC.
    ///
    /// [`mtaio_hyper::Client`]: ../mtaio_hyper/struct.Client.html
    pub fn body_error_if<E, F>(mut self, is_body_error: F) -> Self
    where
        E: 'static,
        F: Fn(&E) -> bool + Send + Sync + 'static,
    {
        self.shared.is_body_error = Some(is_kind(is_body_error));
        self
    }

    /// Names the inner client's error type, as in `log_errors::<reqwest::Error>()`, so that the
    /// warning for a retry includes its root cause.
    ///
    /// It isn't needed for [`mtaio_hyper::Client`], an `io::Error` or a boxed error. A custom policy
    /// needs [`log_errors`](mtaio::policy::RetryBuilder::log_errors) on its retry either way.
    ///
    /// [`mtaio_hyper::Client`]: ../mtaio_hyper/struct.Client.html
    pub fn log_errors<E: std::error::Error + 'static>(mut self) -> Self {
        self.shared.root_cause = cause::of::<E>;
        self
    }
}

/// Endpoints in the order of `urls`, each named after its host.
fn in_order<U: AsRef<str>>(
    urls: impl IntoIterator<Item = U>,
) -> Result<EndpointsBuilder<BaseUrl>, ConfigError> {
    let urls = urls.into_iter().map(|url| url.as_ref().parse());
    let endpoints = Endpoints::in_order(urls.collect::<Result<Vec<BaseUrl>, _>>()?);
    Ok(endpoints.configure(|url, endpoint| Ok(endpoint.name(url.authority()))))
}

fn is_transient(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 425 | 429 | 500 | 502 | 503 | 504)
}

impl<C, const COVERS_BODIES: bool> Reload for ClientLayer<C, COVERS_BODIES> {
    fn prepare<'a>(
        &'a self,
        old: &ServiceSettings,
        new: &'a ServiceSettings,
        name: &str,
    ) -> Result<Change<'a>, ConfigError> {
        let sample = &self.shared.sample;
        let change_sample = sample.prepare(old, new, name)?;
        let is_edited = old.policies.get(name) != new.policies.get(name);
        Ok(Box::new(move || {
            change_sample();
            if let Some(settings) = sample.settings().filter(|_| is_edited) {
                drop(self.apply(&settings));
            }
        }))
    }
}

impl<I, C, const COVERS_BODIES: bool> Layer<I> for ClientLayer<C, COVERS_BODIES> {
    type Service = ClientService<I, C, COVERS_BODIES>;

    fn layer(&self, inner: I) -> Self::Service {
        self.wrap(inner)
    }
}
