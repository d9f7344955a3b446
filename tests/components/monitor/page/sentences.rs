//! The page words each finding as a sentence.

use std::fs;
use std::path::Path;

use mtaio::monitor::{Collection, Problem, Registry, Severity};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;
use serde_json::json;

use super::attention::entries;
use super::tab::{MINUTE, SECOND, Tab, monitored};

/// The folders of the crates whose components report problems.
const SOURCES: [&str; 4] = ["src", "extras/hyper/src", "extras/jobs/src", "extras/redis/src"];

fn rust_in(folder: &Path) -> String {
    let paths = folder.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let read = |path: &Path| match path.extension() {
        None => rust_in(path),
        Some(extension) if extension == "rs" => fs::read_to_string(path).unwrap(),
        Some(_) => String::new(),
    };
    paths.map(|path| read(&path)).collect()
}

/// The script finds a sentence by the problem's text, so rewording a problem would orphan it.
#[test]
fn every_sentence_belongs_to_a_text_that_a_component_reports() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let rust = SOURCES.map(|folder| rust_in(&root.join(folder))).concat();
    let script = fs::read_to_string(root.join("src/monitor/page/sentences.js")).unwrap();

    let keys = script.lines().filter_map(|line| line.strip_prefix("  \"")?.split_once("\":"));
    let texts: Vec<_> = keys.map(|(text, _)| format!("\"{text}\"")).collect();
    assert!(texts.len() > 80, "{texts:?}");
    let orphans: Vec<_> = texts.iter().filter(|text| !rust.contains(*text)).collect();
    assert!(orphans.is_empty(), "no component reports {orphans:?}");
}

/// The source of each detail that the script parses or continues: its file, its format, and the
/// piece of the script that relies on that wording.
#[rustfmt::skip]
const PARSED_DETAILS: [(&str, &str, &str); 7] = [
    ("src/monitor/alerts/history.rs", "rules on rates ignore {count} of them, so raise `keep`", "detail.replace('of them', 'series')"),
    ("src/monitor/collecting/lag.rs", "tasks ran {max:.2} s late", "overloaded, so ${amount}"),
    ("src/monitor/problems/symptoms/course.rs", "{count} in a row", "const runs = parseInt(facts.amount)"),
    ("extras/jobs/src/kinds/metrics.rs", "{running} of {size}, while {name} has waited for {delay:.0?}", "detail.replace(',', ' workers,')"),
    ("extras/jobs/src/queue/stats.rs", "the next job has waited for {delay:.0?}", r"(\d+)s(?=( old)?$)"),
    ("extras/jobs/src/queue/stats.rs", "{} wait", "amount: parseInt(facts.amount)"),
    ("extras/redis/src/stream/stats.rs", "the oldest entry is {age:.0?} old", r"(\d+)s(?=( old)?$)"),
];

/// Rewording one of these details would garble its sentence.
#[test]
fn every_detail_that_the_script_parses_has_the_wording_that_it_expects() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let script = fs::read_to_string(root.join("src/monitor/page/sentences.js")).unwrap();

    for (file, format, parser) in PARSED_DETAILS {
        let source = fs::read_to_string(root.join(file)).unwrap();
        assert!(
            source.contains(&format!("\"{format}\"")),
            "`{parser}` expects {format:?} in {file}"
        );
        assert!(script.contains(parser), "the script should read {format:?} with `{parser}`");
    }

    let parsers = ["detail.replace(", "parseInt(facts.amount)"];
    for line in script.lines().filter(|line| parsers.iter().any(|parser| line.contains(parser))) {
        let is_known = PARSED_DETAILS.iter().any(|(.., parser)| line.contains(parser));
        assert!(is_known, "the script should parse no further detail: {line}");
    }
}

/// Reports what `Endpoints`, a pipeline and a job queue do after `seconds` of an incident.
fn report(metrics: &mut Collection, seconds: f64) {
    let warning = |text| Problem::new(Severity::Warning, text);
    metrics.labelled("name", "regions", |metrics| {
        metrics.labelled("endpoint", "0", |metrics| {
            metrics.gauge("mtaio_endpoint_available", "Available.", &[], 0.0);
            metrics.problem(warning("is ejected"));
        });
    });
    metrics.labelled("name", "mails", |metrics| {
        metrics.gauge("mtaio_jobs_dead", "Dead.", &[], 1.0);
        metrics.problem(warning("has dead jobs").detail(1));
        metrics.problem(warning("falls behind").detail("the next job has waited for 783s"));
    });
    metrics.labelled("name", "search", |metrics| {
        let labels = [("position", "1"), ("stage", "index")];
        metrics.gauge("mtaio_pipeline_stage_oldest_call_seconds", "Age.", &labels, seconds);
    });
}

pub fn findings_are_sentences(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let (_monitor, page) = monitored(&rt, &registry);
        rt.sleep(SECOND * 5).await;
        let clock = rt.clone();
        let began = rt.now();
        let incident = move |metrics: &mut Collection| {
            let time = clock.now() - began;
            if time <= MINUTE * 13 {
                report(metrics, time.as_secs_f64());
            }
        };
        registry.register(incident).unwrap();
        rt.sleep(MINUTE * 13).await;

        let mut tab = Tab::open(browser, &rt, &page);
        let behind =
            "The queue has been falling behind for 13 min. The next job has waited for 13 min.";
        let hang = "Stage “index” at position 1 has been busy with the same call for 13 min.";
        let expected = json!([
            ["mails", ["The queue has had dead jobs for 13 min, and now has 1.", behind]],
            ["regions", ["Endpoint 0 has been ejected for 13 min."]],
            ["search", [hang]],
        ]);
        assert_eq!(json!(entries(tab.browser)), expected);

        // `Info` differs from `Warning` in both shape and colour.
        let icons = tab.browser.evaluate(
            "[...document.querySelectorAll('#attention .icon')]
                .map(icon => [icon.innerHTML, getComputedStyle(icon).color])",
        );
        assert!(icons[1][0] != icons[2][0] && icons[1][1] != icons[2][1], "{icons}");

        tab.watch(SECOND * 10, SECOND * 10).await;
        tab.assert_shows("#ended", "Endpoint 0 was ejected.");
        tab.close();
    });
}
