//! Alerts that repeat while a rule fires, and names in their texts.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::monitor::{Alert, AlertState, Monitor, Registry, Rule, Signal};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{eventually, in_virtual_time, ms};

/// Each alert with its state, its value and its episode.
type Seen = Arc<Mutex<Vec<(AlertState, f64, u64)>>>;

async fn an_alert_repeats_while_there_are_too_many_errors<R: Runtime>(rt: R) {
    let registry = Registry::new();
    let errors = registry.gauge("errors", "Errors.").unwrap();
    let alerts = Seen::default();
    let rule = Rule::above("too_many", Signal::value("errors"), 100.0).repeat_every(ms(20));
    let push = Arc::clone(&alerts);
    let monitor = Monitor::builder(&rt)
        .registry(&registry)
        .without_system()
        .interval(ms(5))
        .rule(rule)
        .on_alert(async move |alert: &Alert| {
            push.lock().unwrap().push((alert.state, alert.value, alert.episode));
        })
        .start()
        .unwrap();
    errors.set(101.0);
    eventually(&rt, "it fires", || alerts.lock().unwrap().len() == 1).await;
    errors.set(102.0);
    eventually(&rt, "it repeats", || alerts.lock().unwrap().len() >= 3).await;
    errors.set(0.0);
    eventually(&rt, "it ends", || monitor.firing().is_empty()).await;
    monitor.delivered().await;
    rt.sleep(ms(50)).await;
    let alerts = alerts.lock().unwrap().clone();
    assert_eq!(alerts[0], (AlertState::Firing, 101.0, 1));
    assert_eq!(alerts[2], (AlertState::Firing, 102.0, 1));
    let ended = alerts.iter().position(|(state, ..)| *state == AlertState::Resolved);
    assert_eq!(ended, Some(alerts.len() - 1), "no alert should follow the resolution");
    monitor.shutdown().await;
}

in_virtual_time!(seeds = 20; an_alert_repeats_while_there_are_too_many_errors);

#[test]
fn an_alert_repeats_each_minute_even_if_readings_are_slightly_late() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let errors = registry.gauge("errors", "Errors.").unwrap();
        let minute = Duration::from_mins(1);
        let rule = |name| Rule::above(name, Signal::value("errors"), 100.0);
        let times = Arc::new(Mutex::new(Vec::new()));
        let push = Arc::clone(&times);
        let monitor = Monitor::builder(&rt)
            .registry(&registry)
            .without_system()
            .rule(rule("recurring").repeat_every(minute).keep_for(minute * 2))
            .rule(rule("once"))
            .on_alert(async move |alert: &Alert| {
                push.lock()
                    .unwrap()
                    .push((alert.name.to_string(), alert.at.as_nanos() / 1_000_000_000));
            })
            .start()
            .unwrap();
        rt.sleep(ms(5_000)).await;
        errors.set(101.0);
        rt.sleep(minute * 3).await;
        // It is still firing, but nothing is wrong any more.
        errors.set(0.0);
        rt.sleep(minute * 5).await;
        monitor.delivered().await;
        monitor.shutdown().await;
        let times = times.lock().unwrap();
        let of = |name: &str| -> Vec<u64> {
            times.iter().filter(|(of, _)| of == name).map(|(_, at)| *at).collect()
        };
        assert_eq!(of("recurring"), [10, 70, 130, 310]);
        assert_eq!(of("once"), [10, 190]);
    });
}

#[test]
fn a_rule_repeats_at_most_with_each_reading() {
    Sim::run(0, async |rt| {
        let rule = Rule::above("errors", Signal::value("errors"), 1.0).repeat_every(ms(9_999));
        let refused = Monitor::builder(&rt).rule(rule).build().unwrap_err();
        let text =
            "invalid `repeat_every`: 9.999s, expected the interval of the monitor to 100 years";
        assert_eq!(refused.to_string(), text);
    });
}

#[test]
fn bidi_characters_in_a_name_do_not_affect_the_following_text() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let hosts = registry.gauges("errors", "Errors.", ["host"]).unwrap();
        hosts.with(["a\u{202e}b"]).set(5.0);
        hosts.with(["שרת"]).set(6.0);
        let rule = Rule::above("errors", Signal::value("errors"), 1.0).message("too many");
        let monitor =
            Monitor::builder(&rt).registry(&registry).without_system().rule(rule).start().unwrap();
        rt.sleep(ms(1)).await;
        let texts: Vec<_> = monitor.firing().iter().map(ToString::to_string).collect();
        let expected = [
            r#"[warning] errors{host="a\u{202e}b"} firing: too many (5)"#,
            "[warning] errors{host=\"\u{2068}שרת\u{2069}\"} firing: too many (6)",
        ];
        assert_eq!(texts, expected);
        // The labels themselves stay as they are.
        assert_eq!(monitor.firing()[0].labels.get("host"), Some("a\u{202e}b"));
        monitor.shutdown().await;
    });
}
