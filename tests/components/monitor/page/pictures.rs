//! The page on phones and large screens, with few components and with many. With `MTAIO_SOAK=1`, the test
//! saves screenshots in `target/tmp`, including the README's.

use std::fs;
use std::path::Path;

use mtaio::monitor::{Collection, Page, Registry, Section};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;
use mtaio_test::is_soak;
use serde_json::json;

use super::shop::{self, Size};

/// The names, with the number of backends, the size in pixels, and the colours.
const PICTURES: [(&str, usize, u32, u32, &str); 6] = [
    ("live_page", 3, 1280, 1280, "light"),
    ("few-dark", 3, 1440, 2200, "dark"),
    ("few-phone", 3, 390, 3600, "light"),
    ("few-phone-dark", 3, 390, 1200, "dark"),
    ("many-light", 30, 1920, 2600, "light"),
    ("many-phone", 30, 390, 3600, "dark"),
];

pub fn it_fits_phones_and_large_screens(browser: &mut Browser) {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
    browser.call("Emulation.setScrollbarsHidden", json!({ "hidden": true }));
    for backends in [3, 30] {
        let size = Size { backends, minutes: if is_soak() { 15 } else { 4 } };
        let html = Sim::run(0, async |rt| shop::page(rt, size).await.unwrap());
        let file = folder.join(format!("shop-{backends}.html"));
        fs::write(&file, html).unwrap();
        for (name, _, width, height, colours) in PICTURES.iter().filter(|it| it.1 == backends) {
            let scale = if *width < 500 { 2 } else { 1 };
            browser.call(
                "Emulation.setDeviceMetricsOverride",
                json!({ "width": width, "height": height, "deviceScaleFactor": scale, "mobile": scale == 2 }),
            );
            let colours = json!([{ "name": "prefers-color-scheme", "value": colours }]);
            browser.call("Emulation.setEmulatedMedia", json!({ "features": colours }));
            browser.open(&format!("file://{}", file.display()));
            browser.wait_for_text("#attention", "Circuit breakers");
            browser.wait_for_text("#tiles", "Runtime lag");
            browser.wait_for_text(".runtimes", "main");
            let width = "document.documentElement.scrollWidth <= window.innerWidth";
            assert_eq!(browser.evaluate(width), true, "{name} is wider than the screen");
            if is_soak() {
                save_screenshot(browser, name);
            }
        }
    }
    assert_eq!(browser.take_errors(), [""; 0]);
}

const JOBS: Section = Section::new("Jobs", "app_jobs").columns(&[
    ("Waiting", "app_jobs"),
    ("Running", "app_jobs"),
    ("Delayed", "app_jobs"),
    ("Dead", "app_jobs"),
    ("Behind by", "app_jobs"),
    ("Succeeded", "app_jobs"),
    ("Failed", "app_jobs"),
]);

pub fn names_have_room_beside_many_columns(browser: &mut Browser) {
    let html = Sim::run(0, async |rt| {
        let registry = Registry::new();
        let report = |metrics: &mut Collection| {
            metrics.labelled("name", "deliveries", |metrics| {
                metrics.section(&JOBS, |metrics| metrics.gauge("app_jobs", "Jobs.", &[], 1e6));
            });
        };
        registry.register(report).unwrap();
        Page::new(&rt, "shop", &registry).html()
    });
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("jobs.html");
    fs::write(&file, html).unwrap();
    let size = json!({ "width": 1280, "height": 960, "deviceScaleFactor": 1, "mobile": false });
    browser.call("Emulation.setDeviceMetricsOverride", size);
    browser.open(&format!("file://{}", file.display()));
    browser.wait_for_text("tbody .name", "deliveries");
    let width = browser.evaluate("document.querySelector('tbody .name').clientWidth");
    assert!(width.as_f64() > Some(100.0), "{width}");
}

pub fn save_screenshot(browser: &mut Browser, name: &str) {
    let picture = browser.call("Page.captureScreenshot", json!({ "format": "png" }));
    let picture = decode(picture["data"].as_str().unwrap());
    fs::write(Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}.png")), picture).unwrap();
}

/// Decodes Base64.
fn decode(text: &str) -> Vec<u8> {
    let digits = text.bytes().filter_map(|byte| match byte {
        b'A'..=b'Z' => Some(byte - b'A'),
        b'a'..=b'z' => Some(byte - b'a' + 26),
        b'0'..=b'9' => Some(byte - b'0' + 52),
        b'+' => Some(62),
        b'/' => Some(63),
        _ => None,
    });
    let (mut bytes, mut bits, mut held) = (Vec::new(), 0_u32, 0);
    for digit in digits {
        (bits, held) = (bits << 6 | u32::from(digit), held + 6);
        if held >= 8 {
            held -= 8;
            bytes.push((bits >> held) as u8);
        }
    }
    bytes
}
