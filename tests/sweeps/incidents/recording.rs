//! Runs a service, and records its scrapes and its live page.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use anyhow::Result;
use mtaio::RuntimeExt;
use mtaio_sim::Explore;
use serde_json::Value;

use super::service::{Instances, Service};

pub(super) const SCRAPE_INTERVAL: Duration = Duration::from_secs(30);

/// Scrapes are this much later than the services' round times, so that the two never race.
const SCRAPE_OFFSET: Duration = Duration::from_millis(700);

/// Builds a service's components, and starts its traffic.
pub(super) type Start = fn(&Service) -> Result<()>;

#[derive(Default)]
pub(super) struct Recording {
    /// The values of each series, by the number of the scrape.
    pub(super) series: BTreeMap<Series, BTreeMap<u32, String>>,
    pub(super) entries: Vec<Entry>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Series {
    pub(super) metric: String,
    /// As in a scrape, without the braces.
    pub(super) labels: String,
    pub(super) instance: String,
}

/// An entry under the page's "Needs attention".
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) minute: u32,
    /// Its key in the page's JSON.
    pub(super) list: &'static str,
    pub(super) severity: String,
    pub(super) text: String,
}

/// Runs a service for `minutes`, and opens its page in those minutes that `opens_page` selects.
pub(super) fn record(start: Start, minutes: u32, opens_page: fn(u32) -> bool) -> Recording {
    // A service never stops, so its tasks are left over.
    let recording = Explore::new().allow_leaks().run_seed(0, async |rt| {
        let instances = Instances::default();
        start(&Service::new(&rt, &instances).unwrap()).unwrap();
        rt.sleep(SCRAPE_OFFSET).await;

        let mut recording = Recording::default();
        for scrape in 0..=2 * minutes {
            for (label, instance) in instances.lock().unwrap().iter() {
                recording.add_scrape(scrape, label, &instance.registry.render());
                if scrape % 2 == 0 && opens_page(scrape / 2) {
                    recording.add_page(scrape / 2, &instance.page.json());
                }
            }
            rt.sleep(SCRAPE_INTERVAL).await;
        }

        // Collectors refer to their service, which refers to the instances.
        drop(mem::take(&mut *instances.lock().unwrap()));
        recording
    });
    recording.unwrap_or_else(|failure| panic!("{failure}"))
}

impl Recording {
    fn add_scrape(&mut self, scrape: u32, instance: &str, text: &str) {
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (series, value) = line.rsplit_once(' ').unwrap();
            let (metric, labels) = series.split_once('{').unwrap_or((series, ""));
            let series = Series {
                metric: metric.to_owned(),
                labels: labels.trim_end_matches('}').to_owned(),
                instance: instance.to_owned(),
            };
            self.series.entry(series).or_default().insert(scrape, value.to_owned());
        }
    }

    fn add_page(&mut self, minute: u32, json: &str) {
        let page: Value = serde_json::from_str(json).unwrap();
        for (list, text) in [("problems", "text"), ("symptoms", "text"), ("alerts", "name")] {
            let entries = page[list].as_array().unwrap_or_else(|| panic!("expected `{list}`"));
            for entry in entries.iter().filter(|it| list != "alerts" || it["state"] == "firing") {
                let [severity, text] = ["severity", text].map(|key| entry[key].as_str().unwrap());
                let entry = Entry { minute, list, severity: severity.into(), text: text.into() };
                self.entries.push(entry);
            }
        }
    }
}
