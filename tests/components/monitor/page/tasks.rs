//! Supervised tasks on the page.

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use mtaio::monitor::{Monitor, Page, Registry};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;
use serde_json::json;

use super::charts::GREEN;
use super::open_saved;
use super::tab::{MINUTE, Tab, monitored};

pub(super) fn the_age_of_a_periodic_run_is_shown(browser: &mut Browser) {
    let html = Sim::run(0, async |rt| {
        let tasks = Arc::new(Supervisor::new(&rt, &CancellationToken::new()));
        tasks.spawn("consumer", pending);
        tasks.try_spawn_every("cleanup", 5 * MINUTE, async || anyhow::Ok(())).unwrap();
        tasks.try_spawn_every("price refresh", MINUTE, pending::<anyhow::Result<()>>).unwrap();

        let registry = Registry::new();
        let watched = Arc::clone(&tasks);
        registry.watch("background", move || watched.stats()).unwrap();
        let monitor = Monitor::builder(&rt).registry(&registry).without_system().start().unwrap();
        let page = Page::new(&rt, "shop", &registry).monitor(&monitor);

        rt.sleep(12 * MINUTE).await;
        assert!(page.problems().is_empty(), "a long run should not fail a health check");
        let html = page.html();

        monitor.shutdown().await;
        tasks.shutdown(Duration::ZERO).await.unwrap_err();
        html
    });
    open_saved(browser, "tasks", &html);

    let rows = browser.evaluate(
        "[...document.querySelectorAll('.tasks tbody tr')]
            .map(row => [row.querySelector('b').textContent, row.cells[1].textContent])",
    );
    let expected =
        [["cleanup", "running"], ["consumer", "running"], ["price refresh", "busy for 12 min"]];
    assert_eq!(rows, json!(expected));
}

pub(super) fn a_run_that_hangs_is_not_green(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let tasks = Arc::new(Supervisor::new(&rt, &CancellationToken::new()));
        let clock = rt.clone();
        let hangs_from = rt.now() + 4 * MINUTE;
        let run = move || {
            let hangs = clock.now() >= hangs_from;
            async move { if hangs { pending().await } else { anyhow::Ok(()) } }
        };
        tasks.try_spawn_every("export", MINUTE, run).unwrap();
        let registry = Registry::new();
        let watched = Arc::clone(&tasks);
        registry.watch("background", move || watched.stats()).unwrap();
        let (_monitor, page) = monitored(&rt, &registry);

        rt.sleep(8 * MINUTE).await;
        let mut tab = Tab::open(browser, &rt, &page);
        assert_eq!(tab.extent(".tasks", GREEN), (0, 100), "four minutes may be normal");

        tab.hide();
        rt.sleep(2 * MINUTE).await;
        tab.show();
        assert_matches!(tab.extent(".tasks", GREEN), (0, 38..=42));
        assert_eq!(tab.browser.text(".tasks td.state.info"), "busy for 6 min");
        tab.close();
        tasks.shutdown(Duration::ZERO).await.unwrap_err();
    });
}
