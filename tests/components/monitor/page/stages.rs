//! The stages of pipelines on the page.

use std::fs;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use futures::stream;
use mtaio::RuntimeExt;
use mtaio::monitor::{Page, Registry};
use mtaio::pipeline::{Parallel, pipeline};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;
use mtaio_test::ms;
use serde_json::json;

/// Saves the page while an import's fourth insert has been hanging for 30 s.
fn page_of_a_stuck_import() -> String {
    Sim::run(0, async |rt| {
        let (embedding, inserting) = (rt.clone(), rt.clone());
        let import = pipeline::<String>()
            .map_async(Parallel::ordered(4), async move |row: u32| {
                embedding.sleep(ms(1_000)).await;
                Ok::<_, String>(row)
            })
            .named("embed")
            .then(async move |row: u32| {
                inserting.sleep(Duration::from_secs(if row == 3 { 3_600 } else { 2 })).await;
                Ok::<_, String>(())
            })
            .named("insert")
            .build()
            .unwrap();
        let registry = Registry::new();
        registry.watch_pipeline("import", &import).unwrap();
        let page = Page::new(&rt, "shop", &registry);

        let run = pin!(async { import.run(&rt, stream::iter(0..100)).await });
        let Either::Right(_stuck) = select(run, pin!(rt.sleep(ms(37_000)))).await else {
            panic!("the import should be stuck");
        };
        assert!(page.problems().is_empty(), "a long call should not fail a health check");
        page.html()
    })
}

pub(super) fn the_bottleneck_and_its_oldest_call_are_shown(browser: &mut Browser) {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("stages.html");
    fs::write(&file, page_of_a_stuck_import()).unwrap();
    browser.open(&format!("file://{}", file.display()));
    browser.wait_for_text(".stages", "bottleneck");

    let rows = browser.evaluate(
        "[...document.querySelectorAll('.stages tbody tr')].map(row => [
            row.querySelector('b').textContent,
            row.cells[row.cells.length - 2].textContent.startsWith('30'),
            row.lastChild.textContent.startsWith('bottleneck'),
        ])",
    );
    assert_eq!(rows, json!([["embed", false, false], ["insert", true, true]]));
    assert_eq!(browser.take_errors(), [""; 0]);
}
