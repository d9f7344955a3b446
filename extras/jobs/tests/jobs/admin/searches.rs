//! Searches find the text that an operator copies or types.

use mtaio_sim::Sim;
use mtaio_smol::Smol;
use mtaio_test::browser::Browser;
use smol::block_on;

use super::input::{find_job, search};
use super::page::leave;
use super::server::serve;
use super::{admin_of, encode, error, get, give_up_on_all, kill, post, queue};

const ERROR: &str = "provider 7 is down:\n  status 503";

#[test]
fn a_search_is_lenient_and_the_error_filter_is_exact() {
    Sim::run(0, async |rt| {
        let mails = queue(&rt, "mails");
        mails.push(&ERROR.to_owned()).await.unwrap();
        give_up_on_all(&mails).await;
        let admin = admin_of(&mails).build().unwrap();

        for text in ["Provider", "provider * is down: status 503", "503 "] {
            for (filter, expected) in [("search", 1), ("error", 0)] {
                let path = format!("/queues/mails/count?state=dead&{filter}={}", encode(text));
                assert_eq!(get(&admin, &path).await["count"], expected, "{path}");
            }
        }
    });
}

#[test]
fn an_escape_finds_only_the_errors_that_show_it() {
    Sim::run(0, async |rt| {
        let mails = queue(&rt, "mails");
        for error in ["got \x1b", r"got \u{1b}", "got x", "got \u{202e}", "got \r", "got\r\nit"] {
            kill(&mails, error, 1).await;
        }
        let admin = admin_of(&mails).build().unwrap();

        for (text, expected) in
            [(r"got \u{1b}", 2), (r"\u{202e}", 1), (r"\u{d}", 1), ("got it", 1), (r"\u{0}", 0)]
        {
            let path = format!("/queues/mails/count?state=dead&search={}", encode(text));
            assert_eq!(get(&admin, &path).await["count"], expected, "{text}");
        }
    });
}

/// A script whose variables are unset sends this for `search=$PROVIDER+$STATUS`.
#[test]
fn a_blank_search_removes_nothing() {
    Sim::run(0, async |rt| {
        let mails = queue(&rt, "mails");
        kill(&mails, "bug", 1).await;
        let admin = admin_of(&mails).allow_actions().build().unwrap();

        let reply = post(&admin, "/queues/mails/bulk/remove?state=dead&search=+").await;
        assert_eq!(reply, error(400, r#"invalid `search`: " ", expected more than whitespace"#));
        assert_eq!(mails.counts().await.unwrap().dead, 1);
    });
}

/// Waits until the page has the reply to a search, and returns the text of its section.
fn result(browser: &mut Browser, name: &str, section: &str) -> String {
    browser.wait_for(&format!(
        "view.{name} != null && replies.jobs.path === paths().jobs && Boolean(replies.jobs.data)"
    ));
    browser.text(section)
}

pub(super) fn copied_and_typed_text_is_found(browser: &mut Browser) {
    let mails = queue(&Smol::global(), "mails");
    for (id, error) in [("mail-1", ERROR), (" odd ", "bug"), ("odd", "bug"), ("a\tb", "\x1b[1mred")]
    {
        block_on(mails.push(&error.to_owned()).id(id).key(id).group(id).into_future()).unwrap();
    }
    block_on(give_up_on_all(&mails));
    let (url, _server) = serve(admin_of(&mails).build().unwrap());
    browser.open(&url);
    browser.wait_for_text("#errors", "provider *");
    let headline = browser.text("#errors tr[data-key^=provider] .message");

    for (input, name, text, found) in [
        ("#find-error", "error", "Provider", "mail-1"),
        ("#find-error", "error", &headline, "mail-1"),
        ("#find-error", "error", r"\u{1b}[1mred", r"a\u{9}b"),
        ("#find-error", "error", r"\u{1b}", r"a\u{9}b"),
        ("#find-key", "key", " mail-1 ", "mail-1"),
        ("#find-group", "group", "mail-1 ", "mail-1"),
    ] {
        search(browser, input, text);
        let list = result(browser, name, "#jobs");
        assert!(list.contains(found) && !list.contains("bug"), "{text:?} finds {list}");
        browser.evaluate("location.hash = ''");
        browser.wait_for(&format!("view.{name} == null"));
    }

    // An exact match comes first.
    for (text, id) in [(" mail-1 ", "mail-1"), (" odd ", " odd "), (r"a\u{9}b", "a\tb")] {
        find_job(browser, text);
        browser.wait_for(&format!("replies.job.data?.id === {id:?}"));
    }
    leave(browser);
}
