// Routes for Prometheus and for the live page. It needs `axum`.
//
// Add them to a server with `router.merge(monitoring(&rt, &registry))`. They bypass the server's
// layers, including its rate limit. A scrape blocks its thread while it renders, so if you have
// thousands of histogram series, call `render_for` and `json` in `rt.unblock`.

use axum::Router;
use axum::http::{
    HeaderMap,
    header::{ACCEPT, CONTENT_SECURITY_POLICY, CONTENT_TYPE},
};
use axum::response::Html;
use axum::routing::get;
use mtaio::Runtime;
use mtaio::monitor::{Page, Registry};

fn monitoring(rt: &impl Runtime, registry: &Registry) -> Router {
    let page = Page::new(rt, "shop", registry); // `.monitor(&monitor)` adds alerts.
    let registry = registry.clone();
    let metrics = async move |head: HeaderMap| {
        let accept = head.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
        let (content_type, text) = registry.render_for(accept);
        ([(CONTENT_TYPE, content_type)], text)
    };
    let data = page.clone();
    let html = async move || {
        ([(CONTENT_SECURITY_POLICY, Page::CONTENT_SECURITY_POLICY)], Html(page.html()))
    };
    Router::new()
        .route("/metrics", get(metrics))
        .route("/live", get(html))
        .route("/live.json", get(async move || ([(CONTENT_TYPE, "application/json")], data.json())))
}
