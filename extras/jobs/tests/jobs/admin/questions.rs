//! The page's confirmation dialog in Chromium, with an operator who is faster than the browser.

use mtaio_smol::Smol;
use mtaio_test::browser::Browser;
use serde_json::{Value, json};
use smol::block_on;

use super::input::{click, click_in_series, point_and_click, press_enter, press_escape};
use super::page::leave;
use super::server::serve;
use super::{admin_of, queue};

const CANCEL: &str = "#job [data-action=cancel]";
const PAUSE: &str = "#queues [data-action=pause]";

/// Counts the dialog's `close` events. It also records actions instead of sending them, so that the
/// buttons stay the same.
const RECORDER: &str = "{
    window.closes = 0;
    document.querySelector('dialog').addEventListener('close', () => closes++);
    window.actions = [];
    const send = fetch;
    window.fetch = async (url, options) => {
        if (options.method !== 'POST') return send(url, options);
        actions.push(new URL(url).pathname.split('/').pop());
        return new Promise(() => {});
    };
}";

pub(super) fn each_gets_its_own_answer(browser: &mut Browser) {
    let mails = queue(&Smol::global(), "mails");
    block_on(mails.push(&String::new()).id("1").into_future()).unwrap();
    let (url, _server) = serve(admin_of(&mails).allow_actions().build().unwrap());
    browser.open(&format!("{url}#state=waiting&job=1"));
    browser.wait_for_text(PAUSE, "Pause");
    browser.evaluate(RECORDER);

    a_late_close_event_does_not_answer_the_next_question(browser);
    only_the_accept_button_confirms(browser);
    a_double_click_is_one_click(browser);
    a_slow_count_does_not_replace_a_question(browser);
    leave(browser);
}

/// Waits until the dialog has reported that it has closed.
fn wait_for_close(browser: &mut Browser) {
    browser.wait_for("closes > 0");
    browser.evaluate("closes = 0");
}

/// Waits for the dialog to close, and returns the actions since the last call.
fn take_actions(browser: &mut Browser) -> Value {
    wait_for_close(browser);
    browser.evaluate("actions.splice(0)")
}

fn a_late_close_event_does_not_answer_the_next_question(browser: &mut Browser) {
    // An observer runs in the task that closes the dialog, so the `close` event is still to come.
    let pause_next = format!(
        "new MutationObserver((_, observer) => {{
            observer.disconnect();
            document.querySelector({PAUSE:?}).click();
        }}).observe(document.querySelector('dialog'), {{ attributeFilter: ['open'] }})"
    );
    for (answer, expected) in [
        ("#decline", json!(["pause"])),
        ("#accept", json!(["cancel", "pause"])),
        ("Escape", json!(["pause"])),
    ] {
        click(browser, CANCEL);
        browser.evaluate(&pause_next);
        match answer {
            "Escape" => press_escape(browser),
            button => click(browser, button),
        }
        wait_for_close(browser);

        assert_eq!(browser.text("#question"), "Pause the queue mails?");
        click(browser, "#accept");
        assert_eq!(take_actions(browser), expected, "after {answer}");
    }
}

fn only_the_accept_button_confirms(browser: &mut Browser) {
    for press in [press_escape, press_enter] {
        click(browser, CANCEL);
        press(browser);
        assert_eq!(take_actions(browser), json!([]));
    }

    click(browser, CANCEL);
    browser.evaluate("document.querySelector('#accept').focus()");
    press_enter(browser);
    assert_eq!(take_actions(browser), json!(["cancel"]));
}

/// The first click opens or closes the dialog, so the second can land on another button.
fn a_double_click_is_one_click(browser: &mut Browser) {
    point_and_click(browser, CANCEL, "Cancel");
    click_in_series(browser, "#accept", "Cancel", 2);
    assert_eq!(browser.evaluate("actions"), json!([]));

    point_and_click(browser, "#accept", "Cancel");
    click_in_series(browser, PAUSE, "Pause", 2);
    assert_eq!(take_actions(browser), json!(["cancel"]));
    assert_eq!(browser.evaluate("document.querySelector('dialog').open"), false);
}

fn a_slow_count_does_not_replace_a_question(browser: &mut Browser) {
    browser.wait_for_text("#jobs [data-bulk=cancel]", "Cancel all");
    // Both clicks are in one task, so the count arrives while the second one's question is open.
    browser.evaluate(&format!(
        "document.querySelector('#jobs [data-bulk=cancel]').click();
         document.querySelector({PAUSE:?}).click()"
    ));
    browser.wait_for("document.querySelector('#outcome').textContent !== 'Counting…'");

    assert_eq!(browser.text("#question"), "Pause the queue mails?");
    click(browser, "#accept");
    assert_eq!(take_actions(browser), json!(["pause"]));
}
