//! Who may use the service.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::Request;
use http::request::{Builder, Parts};
use mtaio_jobs::JobState;
use mtaio_jobs::admin::Admin;
use mtaio_sim::Sim;
use mtaio_smol::Smol;
use mtaio_test::browser::Browser;
use serde_json::json;
use smol::block_on;

use super::input::click;
use super::page::leave;
use super::server::serve;
use super::{error, give_up_on_all, parse, queue, send};

const PASSWORD: &str = "süß: 7";

fn with_login(request: Builder, login: &str) -> Builder {
    request.header("authorization", format!("Basic {}", BASE64_STANDARD.encode(login)))
}

fn cancellation() -> Builder {
    Request::post("/queues/mails/jobs/1/cancel").header("content-type", "application/json")
}

#[test]
fn the_builder_requires_a_password_or_a_check() {
    Sim::run(0, async |rt| {
        let builder = Admin::builder().queue(&queue(&rt, "mails"));
        assert_eq!(
            builder.clone().build().unwrap_err().to_string(),
            "invalid `password`: none, expected a call to `password` or `authorize`"
        );

        for blank in ["", " \n"] {
            let error = builder.clone().authorize(|_| true).password(blank).build().unwrap_err();
            assert_eq!(error.to_string(), "invalid `password`: blank, expected a secret");
        }
        assert!(!format!("{:?}", builder.password(PASSWORD)).contains(PASSWORD));
    });
}

#[test]
fn nothing_is_read_or_changed_without_the_password() {
    Sim::run(0, async |rt| {
        let mails = queue(&rt, "mails");
        mails.push(&String::new()).id("1").await.unwrap();
        let admin = Admin::builder().queue(&mails).password(PASSWORD).allow_actions();
        let admin = admin.build().unwrap();
        let login = format!("ada:{PASSWORD}");

        let mut refused = Vec::from(["/", "/queues", "/no/such/route"].map(Request::get));
        refused.push(cancellation());
        for wrong in ["", ":", "ada:süß", PASSWORD, &format!("{login} ")] {
            refused.push(with_login(cancellation(), wrong));
        }
        for header in ["Basic", "Basic !", &format!("Bearer {}", BASE64_STANDARD.encode(&login))] {
            refused.push(cancellation().header("authorization", header));
        }
        for request in refused {
            let response = send(&admin, request).await;
            assert_eq!(parse(&response), error(401, "wrong or missing password"));
            assert!(response.headers()["www-authenticate"].as_bytes().starts_with(b"Basic "));
        }
        assert_eq!(mails.status("1").await.unwrap().state, JobState::Waiting);

        assert_eq!(send(&admin, with_login(cancellation(), &login)).await.status(), 200);
        assert_eq!(mails.status("1").await.unwrap().state, JobState::Cancelled);
    });
}

#[test]
fn every_check_that_is_set_must_pass() {
    Sim::run(0, async |rt| {
        let has = |name: &'static str| move |request: &Parts| request.headers.contains_key(name);
        let admin = Admin::builder().queue(&queue(&rt, "mails")).authorize(has("staff"));
        let admin = admin.password(PASSWORD).authorize(has("on-call")).build().unwrap();

        for (headers, password, status) in [
            (["staff", "on-call"], PASSWORD, 200),
            (["staff", "on-call"], "wrong", 401),
            (["staff", "other"], PASSWORD, 403),
            (["other", "on-call"], PASSWORD, 403),
        ] {
            let request = Request::get("/queues").header(headers[0], "1").header(headers[1], "1");
            let response = send(&admin, with_login(request, &format!(":{password}"))).await;
            assert_eq!(response.status(), status, "{headers:?}");
        }
    });
}

#[test]
fn the_line_end_of_a_secret_file_is_no_part_of_the_password() {
    Sim::run(0, async |rt| {
        for file in ["secret \n", "secret \r\n", "secret \n\n"] {
            let admin = Admin::builder().queue(&queue(&rt, "mails")).password(file);
            let admin = admin.build().unwrap();

            // A script may send the whole file.
            for (password, status) in [("secret ", 200), (file, 200), ("secret", 401)] {
                let request = with_login(Request::get("/queues"), &format!(":{password}"));
                assert_eq!(send(&admin, request).await.status(), status, "{password:?}");
            }
        }
    });
}

#[test]
fn a_browser_is_refused_with_a_sentence() {
    Sim::run(0, async |rt| {
        let admin = Admin::builder().queue(&queue(&rt, "mails")).password(PASSWORD);
        let admin = admin.authorize(|_| false).build().unwrap();

        for (password, status, sentence) in [
            ("wrong", 401, "The password is wrong or missing."),
            (PASSWORD, 403, "You are not authorized to see this page."),
        ] {
            let request = Request::get("/").header("accept", "text/html,*/*;q=0.8");
            let response = send(&admin, with_login(request, &format!(":{password}"))).await;
            assert_eq!(response.status(), status);
            assert_eq!(response.headers()["content-type"], "text/html; charset=utf-8");
            assert_eq!(response.headers().contains_key("www-authenticate"), status == 401);
            assert!(response.body().contains(sentence), "{}", response.body());
        }
    });
}

pub(super) fn a_failed_login_shows_a_sentence(browser: &mut Browser) {
    let admin = Admin::builder().queue(&queue(&Smol::global(), "mails")).password("secret\n");
    let (url, _server) = serve(admin.authorize(|_| false).build().unwrap());
    browser.open(&url.replace("//", "//ada:secret@"));
    browser.wait_for_text("body", "You are not authorized to see this page.");
    leave(browser);
}

/// The page's own requests must reuse the login.
pub(super) fn an_operator_logs_in_once(browser: &mut Browser) {
    let mails = queue(&Smol::global(), "mails");
    block_on(mails.push(&"no such user".to_owned()).id("1").into_future()).unwrap();
    block_on(give_up_on_all(&mails));
    let admin = Admin::builder().queue(&mails).password(PASSWORD).allow_actions();
    let (url, _server) = serve(admin.build().unwrap());

    // A headless browser has no dialog, but it answers the challenge from the address.
    browser.call("Page.navigate", json!({ "url": url.replace("//", "//ada:wrong@") }));
    assert_eq!(browser.evaluate("document.querySelector('#queues') === null"), true);

    browser.open(&url.replace("//", "//ada:s%C3%BC%C3%9F%3A%207@"));
    browser.wait_for_text("#queues", "mails");
    leave(browser);

    browser.open(&format!("{url}/#state=dead"));
    click(browser, "#jobs tbody th a");
    click(browser, "#job [data-action=retry]");
    browser.wait_for_text("#job dl", "waiting");
    assert_eq!(block_on(mails.status("1")).unwrap().state, JobState::Waiting);
    leave(browser);
}
