//! Keeps a release from running a JSON job without a field that another release has set.
//!
//! A push marks its job if its own type ignores none of the job's fields, and a worker checks only
//! marked jobs. So the check never refuses a job from the same release, from SQL, or from a
//! release that doesn't mark. See docs/internals/formats.md.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;

use mtaio::cache::{Codec, CodecError};
use serde_ignored::Path;
use serde_json::Value;

use super::untyped::is_untyped;

/// The last byte of a marked job. JSON decoders skip it, and neither `Json` nor PostgreSQL writes
/// it. An attribute would be plainer, but would take every Redis queue off its fast path.
const MARK: u8 = b'\n';

/// A decoded job, with the name of a field that isn't null and that its type has ignored.
pub(crate) struct Decoded<T> {
    pub(crate) value: T,
    pub(crate) unknown_field: Option<String>,
}

/// A codec that can check a job's fields. That does nothing unless the format is JSON.
pub(crate) trait JobCodec<T>: Codec<T> {
    /// Marks a job that was just encoded, if workers should check its fields.
    fn mark_for_check(&self, payload: &mut Vec<u8>)
    where
        T: 'static;

    fn decode_and_check(&self, payload: &[u8]) -> Result<Decoded<T>, CodecError>;
}

impl<T, C: Codec<T>> JobCodec<T> for C {
    fn mark_for_check(&self, payload: &mut Vec<u8>)
    where
        T: 'static,
    {
        // A string or a number has no fields.
        if !matches!(payload.first(), Some(b'{' | b'[')) {
            return;
        }

        // A decoder that panics fails the job's attempts, and not its push.
        let knows_all_fields = catch_unwind(AssertUnwindSafe(|| {
            !is_untyped(self)
                && payload.contains(&b'{')
                && decode_json(self, payload).is_some_and(|job| job.unknown_field.is_none())
        }));
        if knows_all_fields.unwrap_or(false) {
            payload.push(MARK);
        }
    }

    fn decode_and_check(&self, payload: &[u8]) -> Result<Decoded<T>, CodecError> {
        if let Some(json) = payload.strip_suffix(&[MARK])
            && let Some(job) = decode_json(self, json)
        {
            return Ok(job);
        }
        Ok(Decoded { value: self.decode(payload)?, unknown_field: None })
    }
}

/// Returns `None` if the codec has another format, or if decoding fails.
fn decode_json<T>(codec: &impl Codec<T>, json: &[u8]) -> Option<Decoded<T>> {
    let mut search = Search { json, tree: None, unknown_field: None };
    let mut on_ignored = |path: Path<'_>| search.add(&path);
    let mut parser = serde_json::Deserializer::from_slice(json);

    let tracking = serde_ignored::Deserializer::new(&mut parser, &mut on_ignored);
    let value = codec.decode_json(tracking)?.ok()?;
    parser.end().ok()?;
    Some(Decoded { value, unknown_field: search.unknown_field })
}

/// Looks for the first ignored field that isn't null.
struct Search<'a> {
    json: &'a [u8],
    /// Parsed only once a field is ignored.
    tree: Option<Option<Value>>,
    unknown_field: Option<String>,
}

enum Segment<'a> {
    Key(&'a str),
    Index(usize),
}

impl Search<'_> {
    fn add(&mut self, path: &Path<'_>) {
        if self.unknown_field.is_some() {
            return;
        }

        let segments = segments_of(path);
        // The segments before the last one may be a map's keys, which are the user's data.
        let Some(Segment::Key(name)) = segments.last() else { return };
        let tree = self.tree.get_or_insert_with(|| serde_json::from_slice(self.json).ok());
        if !tree.as_ref().is_some_and(|tree| is_null_at(tree, &segments, &mut Tried::new())) {
            self.unknown_field = Some((*name).to_owned());
        }
    }
}

fn segments_of<'a>(path: &'a Path<'a>) -> Vec<Segment<'a>> {
    let (parent, last) = match path {
        Path::Root => return Vec::new(),
        Path::Map { parent, key } => (parent, Some(Segment::Key(key))),
        Path::Seq { parent, index } => (parent, Some(Segment::Index(*index))),
        Path::Some { parent }
        | Path::NewtypeStruct { parent }
        | Path::NewtypeVariant { parent } => (parent, None),
    };

    let mut segments = segments_of(parent);
    segments.extend(last);
    segments
}

/// The values that a search has reached, each with the length of the remaining path. Without them,
/// each level of a recursive type could double the search.
type Tried = BTreeSet<(*const Value, usize)>;

fn is_null_at(value: &Value, path: &[Segment<'_>], tried: &mut Tried) -> bool {
    let Some((first, rest)) = path.split_first() else { return value.is_null() };
    if !tried.insert((ptr::from_ref(value), path.len())) {
        return false;
    }

    let child = match first {
        Segment::Key(key) => value.get(key),
        Segment::Index(index) => value.get(index),
    };
    if child.is_some_and(|child| is_null_at(child, rest, tried)) {
        return true;
    }

    // A path leaves out an enum's variant, which is an object with one key.
    let variant = value.as_object().filter(|object| object.len() == 1);
    variant.is_some_and(|variant| variant.values().any(|content| is_null_at(content, path, tried)))
}
