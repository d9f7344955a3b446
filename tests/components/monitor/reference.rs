//! A reference implementation of alerts. It processes all readings together and keeps no state between
//! them, so that it shares no bugs with the library.

use std::time::Duration;

use mtaio::Instant;
use mtaio::monitor::AlertState;

/// An alert of one series: its state, its time, and the time since when the condition was true.
pub type Told = (AlertState, Instant, Instant);

/// The alerts for a list of readings, each with its time and whether the condition was true.
///
/// The rule fires at the first reading at which the condition has been true for `hold` or longer without
/// a break. It is resolved at the first later reading at which it has been false for `keep` or longer.
pub fn alerts(looks: &[(Instant, bool)], hold: Duration, keep: Duration) -> Vec<Told> {
    let (mut told, mut from) = (Vec::new(), 0);
    while let Some((at, since)) = first(&looks[from..], true, hold) {
        let (at, since) = (at + from, since + from);
        told.push((AlertState::Firing, looks[at].0, looks[since].0));
        let Some((end, _)) = first(&looks[at + 1..], false, keep) else { break };
        let end = end + at + 1;
        told.push((AlertState::Resolved, looks[end].0, looks[since].0));
        from = end + 1;
    }
    told
}

/// The first reading at which `answer` has been given for `time` or longer, and the first of that run.
fn first(looks: &[(Instant, bool)], answer: bool, time: Duration) -> Option<(usize, usize)> {
    let mut begun = None;
    for (place, (at, holds)) in looks.iter().enumerate() {
        if *holds != answer {
            begun = None;
            continue;
        }
        let first = *begun.get_or_insert(place);
        if *at - looks[first].0 >= time {
            return Some((place, first));
        }
    }
    None
}

/// The value at a time; `None` if the series was absent.
pub type Seen = (Instant, Option<f64>);

/// The growth of a counter within the `window` that ends with the last value, and its duration.
pub fn growth(seen: &[Seen], window: Duration, period: Duration) -> Option<(f64, Duration)> {
    growth_since(seen, seen.last()?.0 - window, window, period)
}

/// The same for a `window` of whole periods, which is counted in readings instead of by the clock.
pub fn increase(seen: &[Seen], window: Duration, period: Duration) -> Option<f64> {
    let readings = (window.as_secs() / period.as_secs()) as usize;
    let (from, _) = seen[(seen.len() - 1).saturating_sub(readings)];
    Some(growth_since(seen, from, window, period)?.0)
}

fn growth_since(
    seen: &[Seen],
    from: Instant,
    window: Duration,
    period: Duration,
) -> Option<(f64, Duration)> {
    let (now, _) = *seen.last()?;
    let there = || seen.iter().rev().filter_map(|(at, value)| Some((*at, (*value)?)));
    let within = there().take_while(|(at, _)| *at > from);
    let before = there().find(|(at, _)| *at <= from);
    let base = before.filter(|(at, _)| *at >= now - window - period * 2);
    let mut points: Vec<_> = within.chain(base).collect();
    points.reverse();
    let grown = points.windows(2).map(|two| {
        let (before, value) = (two[0].1, two[1].1);
        if value < before { value } else { value - before }
    });
    let time = points.last()?.0 - points.first()?.0;
    (!time.is_zero()).then(|| (grown.fold(0.0, |sum, more| sum + more), time))
}

mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    fn at(minute: u32) -> Instant {
        Instant::ZERO + MINUTE * minute
    }

    #[test]
    fn alerts_of_a_small_example() {
        let looks: Vec<_> =
            (0..).zip("##.###..#...##".chars()).map(|(n, c)| (at(n), c == '#')).collect();
        let (firing, resolved) = (AlertState::Firing, AlertState::Resolved);
        assert_eq!(
            alerts(&looks, MINUTE * 2, MINUTE * 2),
            [(firing, at(5), at(3)), (resolved, at(11), at(3))]
        );
        assert_eq!(
            alerts(&looks, MINUTE, Duration::ZERO),
            [
                (firing, at(1), at(0)),
                (resolved, at(2), at(0)),
                (firing, at(4), at(3)),
                (resolved, at(6), at(3)),
                (firing, at(13), at(12)),
            ]
        );
    }

    #[test]
    fn the_growth_of_a_counter_with_a_reset() {
        let seen = [(at(0), Some(90.0)), (at(1), Some(100.0)), (at(2), None), (at(3), Some(5.0))];
        assert_eq!(growth(&seen, MINUTE * 3, MINUTE), Some((15.0, MINUTE * 3)));
        assert_eq!(growth(&seen, MINUTE, MINUTE), Some((5.0, MINUTE * 2)));
        assert_eq!(growth(&seen[..1], MINUTE, MINUTE), None);
    }
}
