//! Runs every case in full. These tests check the live page, and leave the rules to promtool.

use super::cases::{
    DISTURBED, FURTHER_INCIDENTS, HEALTHY, Healthy, INCIDENTS, Incident, Page, VARIANTS,
};
use super::promtool::{self, expect};
use super::recording::{Entry, Recording, record};
use super::set_up::SetUp;

/// Minutes since the start of a service.
const BEFORE: u32 = 29;
const DETECTED: u32 = 45;
const STILL_ON: u32 = 59;
const END: u32 = 80;

const FIRING: &str = r#"ALERTS{alertstate="firing"}"#;

#[test]
#[ignore = "slow: `.ci/run alerts` runs it"]
fn incidents_show_within_15_minutes_and_until_they_end() {
    report(INCIDENTS.iter().filter_map(stage));
}

#[test]
#[ignore = "slow: `.ci/run alerts` runs it"]
fn incidents_also_show_in_other_set_ups() {
    report(VARIANTS.iter().chain(&FURTHER_INCIDENTS).filter_map(stage));
}

#[test]
#[ignore = "slow: `.ci/run alerts` runs it"]
fn healthy_services_raise_no_false_alarm() {
    report(HEALTHY.iter().filter_map(|case @ (name, ..)| {
        let recording = stage_healthy(case, |_| true);

        // Components report their own problems, such as a rejected call, even in a healthy service.
        let is_warning = |entry: &&Entry| entry.list == "symptoms" && entry.severity != "info";
        let warnings = Vec::from_iter(recording.entries.iter().filter(is_warning));
        let minutes = Vec::from_iter(warnings.iter().map(|entry| entry.minute));
        warnings.first().map(|entry| format!("{name}: {:?} in minutes {minutes:?}", entry.text))
    }));
}

#[test]
#[ignore = "slow: `.ci/run alerts` runs it"]
fn clients_and_operators_cause_no_critical_alert() {
    report(DISTURBED.iter().filter_map(|case @ (name, ..)| {
        let recording = stage_healthy(case, opens_page);
        let is_critical = |entry: &&Entry| entry.list == "symptoms" && entry.severity == "critical";
        recording.entries.iter().find(is_critical).map(|entry| format!("{name}: {entry:?}"))
    }));
}

fn stage_healthy(&(name, start, warnings): &Healthy, opens_page: fn(u32) -> bool) -> Recording {
    let recording = record(start, END, opens_page);
    let critical = r#"ALERTS{alertstate="firing", severity="critical"}"#;
    let expectations = [
        expect(&format!("last_over_time({FIRING}[1d])"), END, warnings),
        expect(&format!("last_over_time({critical}[1d])"), END, &[]),
    ];
    promtool::write(name, &recording, &SetUp::FOR_HEALTHY_SERVICES, &expectations);
    recording
}

/// Returns how the page differs from the table, if it does.
fn stage(&(name, start, rule, page): &Incident) -> Option<String> {
    let recording = record(start, END, opens_page);
    let mut expectations = vec![expect(&format!("last_over_time({FIRING}[1d])"), BEFORE, &[])];
    match rule {
        Some(rule) => {
            let own = format!(r#"ALERTS{{alertstate="firing", alertname="{rule}"}}"#);
            expectations.extend((DETECTED..=STILL_ON).map(|minute| expect(&own, minute, &[rule])));
        }
        None => expectations.push(expect(FIRING, DETECTED, &[])),
    }
    expectations.push(expect(FIRING, END, &[]));
    promtool::write(name, &recording, &SetUp::FOR_INCIDENTS, &expectations);

    let shows = |minute| recording.entries.iter().any(|entry| is_just_before(entry.minute, minute));
    let is_right = match page {
        Page::Shows => shows(DETECTED) && shows(STILL_ON),
        Page::Misses => !shows(DETECTED),
    };
    (shows(BEFORE) || !is_right).then(|| format!("{name}: {page:?}? {:?}", recording.entries))
}

fn opens_page(minute: u32) -> bool {
    [BEFORE, DETECTED, STILL_ON].into_iter().any(|time| is_just_before(minute, time))
}

/// The page is opened three times, since a breaker has no entry while it awaits its next probe.
fn is_just_before(minute: u32, time: u32) -> bool {
    (time - 2..=time).contains(&minute)
}

#[track_caller]
fn report(differences: impl Iterator<Item = String>) {
    let differences = Vec::from_iter(differences);
    assert!(differences.is_empty(), "the page differs from the table:\n{}", differences.join("\n"));
}
