//! State that is tracked while a settings file is read.
//!
//! A deserializer knows a value's line number only while reading it, but some errors are only detected at the end. An
//! invalid file is therefore parsed twice. The second pass raises the error at the offending value, so that the
//! deserializer adds the line number.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::mem::{DropGuard, ManuallyDrop};

use super::Refusal;
use crate::causes::for_log;

thread_local! {
    /// `None` unless this thread is reading a file.
    /// It has no destructor, so that those of other thread-locals can use it.
    static NOTES: ManuallyDrop<RefCell<Option<Notes>>> =
        const { ManuallyDrop::new(RefCell::new(None)) };
}

#[derive(Default)]
struct Notes {
    /// The number of parts deserialized so far. A part is one top-level value of a settings type.
    parts: usize,
    /// The sequence number of the invalid part, and its error.
    refused: Option<(usize, Mistake)>,
    /// The value of `refused` from the first pass.
    sought: Option<(usize, Mistake)>,
    sizes: BTreeSet<String>,
}

/// A rejected setting, with its error message.
#[derive(Clone, Debug)]
pub(crate) struct Mistake {
    pub(crate) path: String,
    pub(crate) text: String,
}

impl Mistake {
    /// Cuts `text`, which quotes the file.
    pub(crate) fn new(path: String, text: String) -> Self {
        Self { path, text: for_log(text) }
    }
}

impl From<Refusal> for Mistake {
    fn from(refusal: Refusal) -> Self {
        let text = refusal.to_string();
        Self::new(refusal.path, text)
    }
}

/// Parses a file with `parse`. An error includes the line of the rejected value, if the format reports line numbers.
///
/// Also returns the paths of the numbers that were written as a size, such as `64 MiB`.
pub(crate) fn read_file<T, E>(
    parse: impl Fn() -> Result<T, E>,
) -> (Result<T, E>, BTreeSet<String>) {
    let (first, notes) = noting(Notes::default(), &parse);
    if let (Err(_), sought @ Some(_)) = (&first, notes.refused) {
        let (second, _) = noting(Notes { sought, ..Notes::default() }, &parse);
        if second.is_err() {
            return (second, BTreeSet::new());
        }
    }
    (first, notes.sizes)
}

fn noting<T>(notes: Notes, parse: impl Fn() -> T) -> (T, Notes) {
    // Restore the previous notes even if `parse` panics.
    let earlier = NOTES.with(|current| current.replace(Some(notes)));
    let restore = DropGuard::new(earlier, |earlier| {
        NOTES.with(|current| current.replace(earlier));
    });

    let parsed = parse();
    let notes = NOTES.with(|current| current.take()).unwrap_or_default();
    drop(restore);
    (parsed, notes)
}

/// A value being deserialized, and its error from the first pass, if any.
#[cfg(feature = "serde")]
pub(crate) struct Part {
    number: usize,
    mistake: Option<Mistake>,
}

#[cfg(feature = "serde")]
impl Part {
    pub(crate) fn next() -> Self {
        NOTES.with(|notes| {
            let Some(notes) = &mut *notes.borrow_mut() else {
                return Self { number: 0, mistake: None };
            };
            notes.parts += 1;
            let number = notes.parts;
            let sought = notes.sought.take_if(|(part, _)| *part == number);
            Self { number, mistake: sought.map(|(_, mistake)| mistake) }
        })
    }

    pub(crate) fn refuse(&self, mistake: Mistake) {
        NOTES.with(|notes| {
            if let Some(notes) = &mut *notes.borrow_mut() {
                notes.refused = Some((self.number, mistake));
            }
        });
    }

    /// Returns the error message, if the error is about the value at `path`.
    pub(crate) fn mistake_at(&self, path: &str) -> Option<&str> {
        self.mistake.as_ref().filter(|mistake| mistake.path == path).map(|mistake| &*mistake.text)
    }

    /// Returns the error message, if the error is about a value nested in the table at `path`.
    pub(crate) fn mistake_below(&self, path: &str) -> Option<&str> {
        let is_below = |mistake: &&Mistake| {
            let rest = mistake.path.strip_prefix(path);
            path.is_empty() || rest.is_some_and(|rest| rest.starts_with('.'))
        };
        self.mistake.as_ref().filter(is_below).map(|mistake| &*mistake.text)
    }
}

/// Records that the number at `path` was written as a size.
#[cfg(feature = "serde")]
pub(crate) fn record_size(path: &str) {
    NOTES.with(|notes| {
        if let Some(notes) = &mut *notes.borrow_mut() {
            notes.sizes.insert(path.to_owned());
        }
    });
}
