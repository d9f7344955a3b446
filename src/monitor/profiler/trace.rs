//! The recorded spans of a profiler as a trace.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use mtaio_runtime::Instant;

use super::span::{SpanId, SpanRecord};
use crate::monitor::metrics::export::Quoted;
use crate::sync::sort_by_key;

/// Writes spans in Chrome's trace event format, in JSON, which Perfetto opens.
///
/// A span goes on its parent's track if it fits below the parent. Otherwise it gets its own track, with an arrow from
/// the parent. The format calls tracks "threads".
pub(super) fn chrome_trace(mut spans: Vec<SpanRecord>, dropped: u64) -> String {
    sort_by_key(&mut spans, |span| (span.begun, span.id));
    let indices = spans.iter().enumerate().map(|(index, span)| (span.id, index));
    let indices: HashMap<SpanId, usize> = indices.collect();
    let title = |of: &str, track: usize, name: &str| {
        let args = format!(r#"{{"name":{}}}"#, Quoted(name));
        format!(r#"{{"name":"{of}","ph":"M","pid":1,"tid":{track},"args":{args}}}"#)
    };
    let mut events = vec![title("process_name", 0, "mtaio")];
    // The open spans of each track, the outermost first.
    let mut tracks: Vec<Vec<&SpanRecord>> = Vec::new();
    // The tracks, ordered by name and by when they become free. Track numbers start at 1.
    let mut free: BTreeSet<(String, Instant, usize)> = BTreeSet::new();
    // The track of each span so far.
    let mut placed: Vec<usize> = Vec::with_capacity(spans.len());
    for span in &spans {
        let parent = span.parent.and_then(|parent| indices.get(&parent).copied());
        // A span with an explicit parent may have started before that parent.
        let parent = parent.filter(|&parent| parent < placed.len());
        let below = parent.map(|parent| placed[parent]);
        let below = below.filter(|&track| fits(&mut tracks[track - 1], span));
        let track = below.unwrap_or_else(|| {
            let name = span.name.to_string();
            let first = free.range((name.clone(), Instant::ZERO, 0)..).next().cloned();
            let first = first.filter(|(of, free_at, _)| *of == name && *free_at <= span.begun);
            let track = first.as_ref().map_or(tracks.len() + 1, |(_, _, track)| *track);
            if let Some(first) = first {
                free.remove(&first);
                tracks[track - 1].clear();
            } else {
                events.push(title("thread_name", track, &name));
                tracks.push(Vec::new());
            }
            free.insert((name, span.ended, track));
            track
        });
        tracks[track - 1].push(span);
        placed.push(track);
        events.push(span_event(span, track));
        let Some(parent) = parent.filter(|_| below.is_none()) else { continue };
        // The arrow must begin within the parent, which may have ended before its child began.
        let id = span.id;
        let from = &spans[parent];
        let left = span.begun.min(from.ended).max(from.begun);
        let ends = [("\"s\"", left, placed[parent]), ("\"f\",\"bp\":\"e\"", span.begun, track)];
        events.extend(ends.map(|(phase, at, track)| {
            let at = micros(at - Instant::ZERO);
            format!(
                r#"{{"name":"child","cat":"child","ph":{phase},"id":{id},"ts":{at},"pid":1,"tid":{track}}}"#
            )
        }));
    }
    format!(
        "{{\"displayTimeUnit\":\"ns\",\"otherData\":{{\"dropped\":\"{dropped}\"}},\"traceEvents\":[\n{}\n]}}\n",
        events.join(",\n")
    )
}

fn span_event(span: &SpanRecord, track: usize) -> String {
    let name = span.name.to_string();
    let begun = span.begun - Instant::ZERO;
    let took = span.took();
    let parent = span.parent.map(|parent| format!(r#","parent":{parent}"#)).unwrap_or_default();
    let times = [
        ("waited_us", span.waited),
        ("busy_us", span.busy),
        ("idle_us", span.idle()),
        ("longest_poll_us", span.longest_poll),
    ];
    let times = times.map(|(key, time)| format!(r#""{key}":{}"#, micros(time))).join(",");
    format!(
        r#"{{"name":{},"cat":"span","ph":"X","ts":{},"dur":{},"pid":1,"tid":{track},"args":{{"id":{}{parent},"trace_id":"{:016x}","outcome":"{}","polls":{},{times}}}}}"#,
        Quoted(&name),
        micros(begun),
        micros(took),
        span.id,
        span.mark,
        span.outcome.name(),
        span.polls
    )
}

/// Formats a time in microseconds, the format's unit, with three decimals. A float would lose nanosecond precision for
/// times as long as a year.
fn micros(time: Duration) -> String {
    format!("{}.{:03}", time.as_micros(), time.subsec_nanos() % 1_000)
}

/// Whether `span` lies within its parent, which is the innermost open span of a track.
fn fits(open: &mut Vec<&SpanRecord>, span: &SpanRecord) -> bool {
    let is_parent = |open: &SpanRecord| Some(open.id) == span.parent;
    while open.last().is_some_and(|last| last.ended <= span.begun && !is_parent(last)) {
        open.pop();
    }
    open.last().is_some_and(|last| is_parent(last) && span.ended <= last.ended)
}
