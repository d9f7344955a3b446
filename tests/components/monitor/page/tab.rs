//! A browser tab on a simulated service. The page follows the server's clock, so hours take moments.

use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::monitor::{Monitor, Page, Registry};
use mtaio::policy::CircuitBreaker;
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;
use serde_json::json;

use super::server::Server;

pub const SECOND: Duration = Duration::from_secs(1);
pub const MINUTE: Duration = Duration::from_mins(1);
pub const HOUR: Duration = Duration::from_hours(1);

/// Starts a monitor with the default settings, and returns it with its page.
pub fn monitored(rt: &Sim, registry: &Registry) -> (Monitor, Page) {
    let monitor = Monitor::builder(rt).registry(registry).without_system().start().unwrap();
    let page = Page::new(rt, "shop", registry).monitor(&monitor);
    (monitor, page)
}

pub fn watched_breaker(rt: &Sim, registry: &Registry, name: &str) -> CircuitBreaker {
    let breaker = CircuitBreaker::builder(rt).open_for(Duration::from_secs(30)).build().unwrap();
    let watched = breaker.clone();
    registry.watch(name, move || watched.stats()).unwrap();
    breaker
}

/// Keeps a breaker open for some time.
pub async fn outage(rt: &Sim, breaker: &CircuitBreaker, time: Duration) {
    breaker.force_open();
    rt.sleep(time).await;
    breaker.reset();
}

pub struct Tab<'a> {
    pub browser: &'a mut Browser,
    pub server: Server,
    rt: Sim,
    page: Page,
}

impl<'a> Tab<'a> {
    /// Serves the page, but doesn't open it yet.
    pub fn new(browser: &'a mut Browser, rt: &Sim, page: &Page) -> Self {
        let server = Server::start();
        server.publish(page);
        let size = json!({ "width": 1280, "height": 960, "deviceScaleFactor": 1, "mobile": false });
        browser.call("Emulation.setDeviceMetricsOverride", size);
        browser.call("Emulation.setTimezoneOverride", json!({ "timezoneId": "UTC" }));
        browser.call("Emulation.setLocaleOverride", json!({ "locale": "en-GB" }));
        browser.call("Emulation.setFocusEmulationEnabled", json!({ "enabled": true }));
        Self { browser, server, rt: rt.clone(), page: page.clone() }
    }

    pub fn open(browser: &'a mut Browser, rt: &Sim, page: &Page) -> Self {
        let tab = Self::new(browser, rt, page);
        tab.browser.open(&format!("http://{}/live", tab.server.address()));
        tab.browser.wait_for_text("#status", "Live");
        tab
    }

    /// Leaves the page, and checks that it has logged no error.
    pub fn close(self) {
        assert_eq!(self.browser.take_errors(), [""; 0]);
        self.browser.open("about:blank");
    }

    /// Lets the page refresh now, rather than when its timer fires.
    pub fn refresh(&mut self) {
        self.server.publish(&self.page);
        let script = "(async () => {
            while (isAsking) await new Promise(resolve => setTimeout(resolve, 5));
            await refresh();
        })()";
        let arguments = json!({ "expression": script, "awaitPromise": true });
        let result = self.browser.call("Runtime.evaluate", arguments);
        assert!(result["exceptionDetails"].is_null(), "{result}");
    }

    /// Lets some time pass, with a refresh after each `step`.
    pub async fn watch(&mut self, time: Duration, step: Duration) {
        for _ in 0..time.as_secs() / step.as_secs() {
            self.rt.sleep(step).await;
            self.refresh();
        }
    }

    pub fn hide(&mut self) {
        self.set_hidden(true);
        self.browser.wait_for("!isAsking");
    }

    pub fn show(&mut self) {
        self.server.publish(&self.page);
        self.set_hidden(false);
        self.browser.wait_for_text("#status", "Live");
    }

    pub fn set_hidden(&mut self, is_hidden: bool) {
        self.browser.evaluate(&format!(
            "Object.defineProperty(document, 'hidden', {{ value: {is_hidden}, configurable: true }});
             document.dispatchEvent(new Event('visibilitychange'))"
        ));
    }

    /// Points at a place from 0 to 1 in the first chart of a section, and returns the readout.
    pub fn point_at(&mut self, section: &str, place: f64) -> String {
        let mut event = self.browser.evaluate(&format!(
            "(({{ left, top, width }}) => ({{ x: left + {place} * width, y: top + 5 }}))
                (document.querySelector('{section} .trend').getBoundingClientRect())"
        ));
        event["type"] = "mouseMoved".into();
        self.browser.call("Input.dispatchMouseEvent", event);
        self.browser.wait_for(&format!("!document.querySelector('{section} .readout').hidden"));
        let readout = self.browser.text(&format!("{section} .readout"));

        let away = json!({ "type": "mouseMoved", "x": 0, "y": 0 });
        self.browser.call("Input.dispatchMouseEvent", away);
        self.browser.wait_for(&format!("document.querySelector('{section} .readout').hidden"));
        readout
    }

    /// From where to where, in percent, the nth shape of a section's first chart is drawn.
    pub fn extent(&mut self, section: &str, nth: usize) -> (u32, u32) {
        let extent = self.browser.evaluate(&format!(
            "(({{ x, width }}) => [x, x + width].map(Math.round))
                (document.querySelector('{section} .trend').children[{nth}].getBBox())"
        ));
        serde_json::from_value(extent).unwrap()
    }

    pub fn press(&mut self, key: &str) {
        let text = if key == "Enter" { "\r" } else { "" };
        for kind in ["keyDown", "keyUp"] {
            let event = json!({ "type": kind, "key": key, "code": key, "text": text });
            self.browser.call("Input.dispatchKeyEvent", event);
        }
    }

    #[track_caller]
    pub fn assert_shows(&mut self, selector: &str, expected: &str) {
        let text = self.browser.text(selector);
        assert!(text.contains(expected), "expected `{expected}` in `{text}`");
    }

    pub fn has(&mut self, selector: &str) -> bool {
        self.browser.evaluate(&format!("document.querySelector({selector:?}) !== null")) == true
    }
}
