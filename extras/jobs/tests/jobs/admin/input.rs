//! Clicks and keys for a page that may change at any moment.

use mtaio_test::browser::Browser;
use serde_json::json;

/// Clicks from a script, as soon as the element is visible.
pub(super) fn click(browser: &mut Browser, selector: &str) {
    browser.wait_for(&format!(
        "{{
            const element = document.querySelector({selector:?});
            const isVisible = element?.checkVisibility();
            if (isVisible) element.click();
            isVisible
        }}"
    ));
}

/// Clicks with the mouse, so the element has to be on the screen without scrolling, and not covered.
pub(super) fn point_and_click(browser: &mut Browser, selector: &str, text: &str) {
    click_in_series(browser, selector, text, 1);
}

/// Like [`point_and_click`]. With a `number` of 2, it is the second click of a double click.
pub(super) fn click_in_series(browser: &mut Browser, selector: &str, text: &str, number: u32) {
    // A reply can move the element before the click arrives. The page never sees such a miss.
    let aim = format!(
        "{{
            const find = () => [...document.querySelectorAll({selector:?})]
                .find(element => element.textContent.includes({text:?}));
            window.isHit = false;
            window.stopMiss = event => {{
                isHit ||= Boolean(find()?.contains(event.target));
                if (isHit) return;
                event.preventDefault();
                event.stopPropagation();
            }};
            addEventListener('click', stopMiss, true);
            const box = find()?.checkVisibility() && find().getBoundingClientRect();
            box ? [box.x + box.width / 2, box.y + box.height / 2] : null
        }}"
    );
    browser.repeat_until(&format!("a click hits {text:?} in {selector}"), |browser| {
        let point = browser.evaluate(&aim);
        if point.is_array() {
            for kind in ["mousePressed", "mouseReleased"] {
                let event = json!({ "type": kind, "x": point[0], "y": point[1], "button": "left", "clickCount": number });
                browser.call("Input.dispatchMouseEvent", event);
            }
        }
        browser.evaluate("removeEventListener('click', stopMiss, true); isHit") == true
    });
}

pub(super) fn press_enter(browser: &mut Browser) {
    press(browser, "Enter", b'\r');
}

pub(super) fn press_escape(browser: &mut Browser) {
    press(browser, "Escape", 0x1b);
}

fn press(browser: &mut Browser, key: &str, code: u8) {
    for kind in ["keyDown", "keyUp"] {
        let event = json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code, "text": char::from(code) });
        browser.call("Input.dispatchKeyEvent", event);
    }
}

pub(super) fn find_job(browser: &mut Browser, id: &str) {
    search(browser, "#find-job", id);
}

pub(super) fn focus(browser: &mut Browser, selector: &str) {
    browser.wait_for(&format!("Boolean(document.querySelector({selector:?})?.checkVisibility())"));
    browser.evaluate(&format!("document.querySelector({selector:?}).focus()"));
}

pub(super) fn search(browser: &mut Browser, selector: &str, text: &str) {
    focus(browser, selector);
    browser.evaluate("document.activeElement.select()");
    browser.call("Input.insertText", json!({ "text": text }));
    press_enter(browser);
}
