//! Odd and invalid requests, and the headers of responses.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::Request;
use mtaio_jobs::JobState;
use mtaio_jobs::admin::Admin;
use mtaio_sim::Sim;
use sha2::{Digest, Sha256};

use super::{
    ODD_NAMES, admin_of, changed, each, encode, error, get, give_up_on_all, post, queue, send,
    try_get,
};

#[test]
fn names_may_contain_any_character() {
    Sim::run(0, |rt| async move {
        for name in ODD_NAMES.into_iter().chain([&*"é".repeat(100)]) {
            let odd = queue(&rt, name);
            odd.push(&name.to_owned()).id(name).group(name).await.unwrap();
            give_up_on_all(&odd).await;
            let admin = admin_of(&odd).allow_actions().build().unwrap();
            let encoded = encode(name);
            let job = format!("/queues/{encoded}/jobs/{encoded}");
            let found = get(&admin, &job).await;
            assert!(
                found["id"] == name && found["group"] == name && found["last_error"] == name,
                "{found}"
            );
            let query = encoded.replace("%20", "+");
            let page = get(&admin, &format!("/queues/{encoded}/jobs?group={query}")).await;
            assert_eq!(each(&page["jobs"], "id"), [name]);
            assert_eq!(
                post(&admin, &format!("/queues/{encoded}/groups/{encoded}/pause")).await,
                changed(true)
            );
            assert!(odd.group(name).counts().await.unwrap().is_paused);
            assert_eq!(post(&admin, &format!("{job}/retry")).await, changed(true));
            assert_eq!(odd.status(name).await.unwrap().state, JobState::Waiting);
        }
    });
}

#[test]
fn dot_segments_have_a_spelling_that_clients_keep() {
    Sim::run(0, |rt| async move {
        let dots = queue(&rt, "..");
        let admin = admin_of(&dots).build().unwrap();
        for (id, segment) in
            [(".", "=."), ("..", "=.."), ("=.", "%3D."), ("=a", "=a"), ("a+b", "a+b")]
        {
            dots.push(&String::new()).id(id).await.unwrap();
            assert_eq!(get(&admin, &format!("/queues/=../jobs/{segment}")).await["id"], id);
        }
    });
}

#[test]
fn an_invalid_request_is_explained() {
    Sim::run(0, |rt| async move {
        let admin = admin_of(&queue(&rt, "mails")).build().unwrap();
        let position = "expected the `next` of the previous page of this list";
        let states = "expected one of running, waiting, delayed, dead";
        let long = "x".repeat(200);
        for (path, message) in [
            ("jobs?limit=0", r#"`limit`: "0", expected 1 to 1000"#),
            ("jobs?limit=1001", r#"`limit`: "1001", expected 1 to 1000"#),
            ("groups?limit=-1", r#"`limit`: "-1", expected 1 to 1000"#),
            ("jobs?limit=1&limit=2", r#"`parameter`: "limit", expected it only once"#),
            (
                "jobs?stat=dead",
                r#"`parameter`: "stat", expected one of state, group, after, limit, key, error, search, error_pattern, delay_reason"#,
            ),
            (
                "jobs?state=unknown",
                &format!(r#"`state`: "unknown", {states}, succeeded, cancelled, ended"#),
            ),
            ("jobs?state=succeeded&group=ada", &format!(r#"`state`: "succeeded", {states}"#)),
            ("jobs?after=x", &format!(r#"`after`: "x", {position}"#)),
            ("jobs?after=dead_x", &format!(r#"`after`: "x", {position}"#)),
            ("jobs?state=dead&after=%00", &format!(r#"`after`: "\0", {position}"#)),
            (
                &format!("jobs?state=dead&after={}", long.repeat(50)),
                &format!(r#"`after`: "{long}"..., {position}"#),
            ),
            ("jobs/%FF", r#"`id`: "%FF", expected percent-encoded UTF-8"#),
            ("jobs//retry", r#"`id`: "", expected 1 to 200 bytes"#),
            (
                &format!("jobs?group={long}x"),
                &format!(r#"`group`: "{long}"..., expected 1 to 200 bytes"#),
            ),
        ] {
            let response = try_get(&admin, &format!("/queues/mails/{path}")).await;
            assert_eq!(response, error(400, &format!("invalid {message}")));
        }
        for (path, message) in [
            ("/queue", r#"route: "/queue""#),
            ("/queues/mails/jobs/1/retry/x", r#"route: "/queues/mails/jobs/1/retry/x""#),
            ("/queues/other/jobs", r#"queue: "other""#),
            ("/queues/mails/jobs/1", r#"job: "1""#),
        ] {
            assert_eq!(try_get(&admin, path).await, error(404, &format!("no such {message}")));
        }
        assert_eq!(
            post(&admin, "/queues").await,
            error(405, r#"invalid method: "POST", expected GET, HEAD"#)
        );
        assert_eq!(get(&admin, "/queues/").await, get(&admin, "/queues").await);
    });
}

#[test]
fn the_builder_rejects_missing_and_ambiguous_queues() {
    Sim::run(0, |rt| async move {
        let none = Admin::builder().build().unwrap_err();
        assert_eq!(none.to_string(), "invalid `queue`: none, expected at least one queue");
        let twice =
            admin_of(&queue(&rt, "a")).queue(&queue(&rt, "b")).queue(&queue(&rt, "a")).build();
        assert_eq!(
            twice.unwrap_err().to_string(),
            r#"invalid `queue`: "a" twice, expected distinct names"#
        );
    });
}

#[test]
fn the_content_security_policy_allows_only_the_pages_own_script_and_styles() {
    Sim::run(0, |rt| async move {
        let markup = "</script><script>window.injected = 1</script><!--";
        let admin = admin_of(&queue(&rt, markup)).title(markup).build().unwrap();
        let page = send(&admin, Request::get("/")).await;
        assert_eq!(page.headers()["content-type"], "text/html; charset=utf-8");
        assert_eq!(page.body().matches("</script>").count(), 2);
        // Browsers normalize line breaks before they hash an element.
        let html = page.body().replace("\r\n", "\n");
        let [script, style] = ["script", "style"].map(|tag| {
            let (_, rest) = html.split_once(&format!("<{tag}>")).unwrap();
            let (text, _) = rest.split_once(&format!("</{tag}>")).unwrap();
            format!("{tag}-src 'sha256-{}'", BASE64_STANDARD.encode(Sha256::digest(text)))
        });
        for response in [
            page,
            send(&admin, Request::get("/queues")).await,
            send(&admin, Request::get("/x")).await,
        ] {
            let policy = response.headers()["content-security-policy"].to_str().unwrap();
            let expected = format!("default-src 'none'; {script}; {style}; ");
            assert!(policy.starts_with(&expected), "update src/admin/page/mod.rs: {expected}");
            assert!(policy.contains("frame-ancestors 'none'"));
            assert_eq!(response.headers()["x-content-type-options"], "nosniff");
            assert_eq!(response.headers()["cache-control"], "no-store");
        }
    });
}
