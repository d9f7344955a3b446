use std::iter::successors;
use std::time::{Duration, SystemTime};

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};
use mtaio::ConfigError;

/// The times at which a cron expression matches in a time zone.
pub(super) struct Calendar {
    cron: Cron,
    zone: TimeZone,
    version: String,
    oversized_steps: Vec<String>,
}

/// The fields of an expression, with the values that each accepts. The first one is optional.
const FIELDS: [(&str, &str); 6] = [
    ("second", "0 to 59, as in 0, 0,30 or */15"),
    ("minute", "0 to 59, as in 5, 10-20, 0,30 or */15"),
    ("hour", "0 to 23, as in 3, 9-17, 6,18 or */2"),
    ("day of the month", "1 to 31, as in 1, 1-7, 1,15 or */2, or L for the last day"),
    ("month", "1 to 12 or JAN to DEC, as in 1, 4-9, JAN,JUL or */3"),
    ("day of the week", "0 to 7 or SUN to SAT, as in 1, MON-FRI or SAT,SUN"),
];

/// For each field, how many values it has, their unit, and the period after which they start over.
const CYCLES: [(u32, &str, &str); 6] = [
    (60, "seconds", "a minute"),
    (60, "minutes", "an hour"),
    (24, "hours", "a day"),
    (31, "days", "a month"),
    (12, "months", "a year"),
    (7, "days", "a week"),
];

/// The maximum length of an expression in bytes, which leaves room for a list in every field.
const MAX_LEN: usize = 500;

impl Calendar {
    /// Parses an expression, and checks that it matches some time after `now`.
    pub(super) fn new(
        expression: &str,
        zone: Option<&str>,
        now: SystemTime,
    ) -> Result<Self, ConfigError> {
        let calendar = Self::read(expression, zone, now)?;
        check_steps_to_sunday(expression)?;
        Ok(calendar)
    }

    /// Like [`new`](Self::new), but accepts everything that a store may hold.
    fn read(expression: &str, zone: Option<&str>, now: SystemTime) -> Result<Self, ConfigError> {
        if expression.len() > MAX_LEN {
            let length = format!("{} bytes", expression.len());
            return Err(ConfigError::new("expression", length, "up to 500 bytes"));
        }
        let (expression, zone) = split_time_zone(expression, zone)?;
        let version = format!("{expression} {zone}");
        let cron = parse(expression).ok_or_else(|| explain(expression))?;
        check_unambiguous(expression)?;
        // The system's database is usually newer than the bundled one, but small containers lack all or part of it.
        let found = TimeZone::get(zone).or_else(|_| TimeZoneDatabase::bundled().get(zone));
        let zone = found.map_err(|_| {
            let expected = "a name of the IANA time zone database, such as Europe/Berlin";
            ConfigError::new("time_zone", escaped(zone), expected)
        })?;
        let calendar = Self { cron, zone, version, oversized_steps: oversized_steps(expression) };
        match calendar.next(now) {
            Some(_) => Ok(calendar),
            None => Err(ConfigError::new("expression", escaped(expression), "a day that exists")),
        }
    }

    /// Returns the expression and the time zone. The store keeps this text to detect a changed schedule.
    pub(super) fn version(&self) -> &str {
        &self.version
    }

    /// Parses what [`version`](Self::version) has returned.
    pub(super) fn from_version(version: &str, now: SystemTime) -> Option<Self> {
        let (expression, zone) = version.rsplit_once(' ')?;
        Self::read(expression, Some(zone), now).ok()
    }

    /// Says what each step means that is larger than its field, such as `*/90` minutes.
    pub(super) fn oversized_steps(&self) -> &[String] {
        &self.oversized_steps
    }

    /// Returns the first match after `time`.
    pub(super) fn next(&self, time: SystemTime) -> Option<SystemTime> {
        let next = self.cron.find_next_occurrence(&self.local(time)?, false);
        SystemTime::try_from(next.ok()?.timestamp()).ok()
    }

    /// Returns the last match at or before `time`.
    pub(super) fn last(&self, time: SystemTime) -> Option<SystemTime> {
        let last = self.cron.find_previous_occurrence(&self.local(time)?, true);
        SystemTime::try_from(last.ok()?.timestamp()).ok()
    }

    /// Returns the matches at or before `time`, latest first.
    pub(super) fn backwards(&self, time: SystemTime) -> impl Iterator<Item = SystemTime> {
        successors(self.last(time), |time| self.last(time.checked_sub(Duration::from_secs(1))?))
    }

    fn local(&self, time: SystemTime) -> Option<ZonedDateTime> {
        Some(seconds(time)?.to_zoned_datetime(self.zone.clone()))
    }
}

/// Formats a time in UTC, such as `2025-01-31T03:00:00Z`.
pub(super) fn utc(time: SystemTime) -> String {
    seconds(time).unwrap_or_default().to_string()
}

/// Truncates a time to whole seconds.
fn seconds(time: SystemTime) -> Option<Timestamp> {
    Timestamp::from_second(Timestamp::try_from(time).ok()?.as_second()).ok()
}

/// Removes a leading `CRON_TZ=zone` or `TZ=zone`. Returns the rest of the expression and the time zone to use.
fn split_time_zone<'a>(
    expression: &'a str,
    configured: Option<&'a str>,
) -> Result<(&'a str, &'a str), ConfigError> {
    let prefixes = ["CRON_TZ=", "TZ="];
    let Some(rest) =
        prefixes.iter().find_map(|prefix| expression.trim_start().strip_prefix(prefix))
    else {
        return Ok((expression, configured.unwrap_or("UTC")));
    };
    let (zone, rest) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    let zone = zone.trim_matches(['"', '\'']);
    if let Some(other) = configured.filter(|other| !other.eq_ignore_ascii_case(zone)) {
        let expected = "the time zone that the expression names";
        return Err(ConfigError::new("time_zone", escaped(other), expected));
    }
    Ok((rest.trim_start(), zone))
}

fn parse(expression: &str) -> Option<Cron> {
    // As in Vixie cron, a day must match both day fields if one of them starts with `*`, and either field otherwise.
    let needs_both_days = match expression.split_whitespace().collect::<Vec<_>>()[..] {
        [.., day, _, weekday] => is_wildcard(day) || is_wildcard(weekday),
        _ => false,
    };
    let parser = CronParser::builder()
        .seconds(Seconds::Optional)
        .year(Year::Disallowed)
        .dom_and_dow(needs_both_days)
        // Accepts `5/15` for `5-59/15`.
        .sloppy_ranges(true)
        // As in cron, `30 2,14` means fixed times of day, which don't run twice when daylight saving time ends.
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .build();
    parser.parse(expression).ok()
}

fn is_wildcard(field: &str) -> bool {
    field.starts_with(['*', '?'])
}

/// Rejects a six-field expression whose days depend on the library that it was written for. The `cron` crate and Quartz count
/// from Sunday as 1, and `croner` and Spring from Monday as 1. The `cron` crate needs both day fields to match, and `croner`
/// either.
fn check_unambiguous(expression: &str) -> Result<(), ConfigError> {
    let [_, _, _, day, _, weekday] = expression.split_whitespace().collect::<Vec<_>>()[..] else {
        return Ok(());
    };
    // The number after `/` or `#` is not a day.
    let ranges = weekday.split(',').filter_map(|item| item.split(['/', '#']).next());
    let days = ranges.flat_map(|range| range.split(|char: char| !char.is_ascii_digit()));
    let numbers: Vec<u8> = days.filter_map(|number| number.parse().ok()).collect();
    // Only the libraries that count from Monday as 1 have a day 0.
    if !numbers.is_empty() && !numbers.contains(&0) {
        let expected = "names such as MON-FRI, because with 6 fields, 1 is Sunday in some \
                        libraries and Monday in others";
        return Err(ConfigError::new("day of the week", escaped(weekday), expected));
    }
    // `MON/2` runs to the end of the week, so it may or may not include Sunday.
    let mut starts = weekday.split(',').filter_map(|item| Some(item.split_once('/')?.0));
    if starts.any(|start| start.chars().all(char::is_alphabetic)) {
        let expected = "a range such as MON-SAT/2, because with 6 fields, the week ends on \
                        Saturday in some libraries and on Sunday in others";
        return Err(ConfigError::new("day of the week", escaped(weekday), expected));
    }
    if !is_wildcard(day) && !is_wildcard(weekday) {
        let expected = "* or ? in one of the day fields, because with 6 fields, some libraries \
                        need both to match and others either";
        return Err(ConfigError::new("expression", escaped(expression), expected));
    }
    Ok(())
}

/// Rejects a day of the week such as `1/2`, which includes Sunday only if the week runs to day 7.
/// Libraries disagree on that, and so do the releases of `croner`.
fn check_steps_to_sunday(expression: &str) -> Result<(), ConfigError> {
    let weekday = expression.split_whitespace().last().unwrap_or_default();
    for item in weekday.split(',') {
        let Some((day, step)) = day_and_step(item) else { continue };
        if (1..7).contains(&day) && (7 - day).is_multiple_of(step) {
            let expected = "a range such as 1-7/2 with Sunday or 1-6/2 without it, because the \
                            week ends on Saturday in some libraries and on Sunday in others";
            return Err(ConfigError::new("day of the week", escaped(item), expected));
        }
    }
    Ok(())
}

/// Parses `DAY/step`, which may be followed by `#2` or `L`.
fn day_and_step(item: &str) -> Option<(usize, usize)> {
    const NAMES: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

    let (day, rest) = item.split_once('/')?;
    let named = NAMES.iter().position(|name| name.eq_ignore_ascii_case(day));
    let step = rest.split(['#', 'L', 'l']).next()?;
    Some((named.or_else(|| day.parse().ok())?, step.parse().ok()?))
}

/// A step starts over with its field, so one that is larger than the field matches only once.
fn oversized_steps(expression: &str) -> Vec<String> {
    let mut meanings = Vec::new();
    // From the end, since the first field is optional.
    let fields = expression.split_whitespace().rev().zip(CYCLES.iter().rev());
    for (field, (values, unit, period)) in fields {
        for item in field.split(',') {
            let step = item.split_once('/').and_then(|(_, step)| step.parse::<u32>().ok());
            if let Some(step) = step.filter(|step| step > values) {
                meanings.push(format!("`{item}` means once {period}, not every {step} {unit}"));
            }
        }
    }
    meanings
}

/// Builds the error for an invalid expression, by parsing each field on its own.
fn explain(expression: &str) -> ConfigError {
    let fields: Vec<&str> = expression.split_whitespace().collect();
    if !(FIELDS.len() - 1..=FIELDS.len()).contains(&fields.len()) {
        let expected = "5 fields (minute, hour, day of the month, month, day of the week), 6 \
                        with the second first, or @hourly, @daily, @weekly, @monthly, @yearly";
        return ConfigError::new("expression", escaped(expression), expected);
    }
    for (index, (name, expected)) in FIELDS[FIELDS.len() - fields.len()..].iter().enumerate() {
        let mut alone = vec!["*"; fields.len()];
        alone[index] = fields[index];
        if parse(&alone.join(" ")).is_none() {
            return ConfigError::new(name, escaped(fields[index]), expected);
        }
    }
    ConfigError::new("expression", escaped(expression), "a cron expression")
}

/// Escapes control characters.
fn escaped(value: &str) -> String {
    value.escape_debug().to_string()
}
