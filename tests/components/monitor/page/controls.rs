//! The focus, the selection and the search.

use mtaio::monitor::{Page, Registry};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;
use serde_json::json;

use super::attention::entries;
use super::tab::{SECOND, Tab, watched_breaker};

pub fn the_focus_and_the_selection_stay_with_their_entry(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let [mail, payments, stock] =
            ["mail", "payments", "stock"].map(|name| watched_breaker(&rt, &registry, name));
        payments.force_open();
        stock.force_open();
        let mut tab = Tab::open(browser, &rt, &Page::new(&rt, "shop", &registry));
        let search = "document.getElementById('search').value";
        let focus_first = "document.querySelector('#attention li button').focus()";

        // The focused entry goes away, and another takes its place.
        tab.browser.evaluate(focus_first);
        payments.reset();
        tab.watch(SECOND * 2, SECOND * 2).await;
        assert_eq!(entries(tab.browser)[0].0, "stock");
        tab.press("Enter");
        assert_eq!(tab.browser.evaluate(search), "");

        // A selected row moves up past another.
        tab.browser.evaluate(
            "getSelection().selectAllChildren(document.querySelector('.breakers tr:last-child b'))",
        );
        tab.browser.wait_for("selected?.textContent === 'payments'");
        payments.force_open();
        tab.watch(SECOND * 2, SECOND * 2).await;
        assert_eq!(tab.browser.text(".breakers tbody b"), "payments");
        assert_eq!(tab.browser.evaluate("getSelection().toString()"), "payments");

        // The focused entry moves down.
        tab.browser.evaluate(focus_first);
        mail.force_open();
        tab.watch(SECOND * 2, SECOND * 2).await;
        let names: Vec<_> = entries(tab.browser).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["mail", "payments", "stock"]);
        tab.press("Enter");
        assert_eq!(tab.browser.evaluate(search), "payments");
        tab.close();
    });
}

pub fn the_search_is_kept_in_an_address_with_a_login(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let _mail = watched_breaker(&rt, &registry, "mail");
        let stock = watched_breaker(&rt, &registry, "stock & co");
        let mut tab = Tab::new(browser, &rt, &Page::new(&rt, "shop", &registry));
        tab.server.require_login();
        tab.browser.open(&format!("http://ada:secret@{}/live", tab.server.address()));
        tab.browser.wait_for_text("#status", "Live");

        stock.force_open();
        tab.watch(SECOND * 2, SECOND * 2).await;
        tab.assert_shows(".breakers", "forced open");

        tab.browser.evaluate("document.getElementById('search').focus()");
        tab.browser.call("Input.insertText", json!({ "text": "stock &" }));
        assert_eq!(tab.browser.evaluate("location.hash"), "#find=stock+%26");
        tab.browser.evaluate("window.isOld = true");
        tab.browser.call("Page.reload", json!({}));
        tab.browser.wait_for("!window.isOld && document.readyState === 'complete'");
        tab.assert_shows(".breakers h2", "1 of 2");
        assert_eq!(tab.browser.text("#no-match"), "");

        tab.browser.evaluate("location.hash = 'find=<img src=x>'");
        tab.browser.wait_for_text("#no-match", "Nothing matches “<img src=x>”.");
        assert!(!tab.has("img"));
        tab.close();
    });
}
