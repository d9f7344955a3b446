use std::borrow::Cow;

use super::text::MAX_LINE;

/// How many characters of a record a report shows.
const SHOWN: usize = 1_000;

/// The text of each cell, without its quotes.
pub(super) type Cells<'a> = Vec<Cow<'a, [u8]>>;

/// A record: a line, or several where a quoted cell holds line breaks.
pub(super) struct Record<'a> {
    /// The record as it appears in the file, including its line ending.
    pub(super) text: &'a [u8],
    /// The cells, or why the record can't be split.
    pub(super) cells: Result<Cells<'a>, String>,
}

impl<'a> Record<'a> {
    /// The first record in `text`. A record that can't be split is one line long, so that an
    /// unclosed quote only affects its own line.
    pub(super) fn first(text: &'a [u8], delimiter: u8) -> Self {
        let reason = match split(&text[..text.len().min(MAX_LINE + 2)], delimiter) {
            Ok((cells, length)) if length <= MAX_LINE + 1 => {
                return Self { text: &text[..length], cells: Ok(cells) };
            }
            Ok(_) => format!("the row is longer than {MAX_LINE} bytes"),
            Err(reason) => reason.to_owned(),
        };
        let length = text.iter().position(|byte| *byte == b'\n').map_or(text.len(), |end| end + 1);
        Self { text: &text[..length], cells: Err(reason) }
    }

    /// Whether all cells are empty.
    pub(super) fn is_blank(&self, delimiter: u8) -> bool {
        self.text.iter().all(|byte| byte.is_ascii_whitespace() || [delimiter, b'"'].contains(byte))
    }

    /// The beginning of the record, for a report.
    pub(super) fn shown(&self) -> String {
        let text = self.text.trim_suffix(b"\n");
        String::from_utf8_lossy(text).chars().take(SHOWN).collect()
    }
}

/// Splits the first record in `text` according to RFC 4180. Returns its cells and its length.
fn split(text: &[u8], delimiter: u8) -> Result<(Cells<'_>, usize), &'static str> {
    let (mut cells, mut length) = (Vec::new(), 0);
    loop {
        let (cell, end) = first_cell(&text[length..], delimiter)?;
        cells.push(cell);
        length += end;
        match text.get(length) {
            Some(byte) if *byte == delimiter => length += 1,
            Some(_) => return Ok((cells, length + 1)),
            None => return Ok((cells, length)),
        }
    }
}

/// The first cell in `text`, and where it ends. Spaces may surround the quotes. A quote inside an
/// unquoted cell is an ordinary character.
fn first_cell(text: &[u8], delimiter: u8) -> Result<(Cow<'_, [u8]>, usize), &'static str> {
    let end_after = |at: usize| {
        let end = text[at..].iter().position(|byte| *byte == delimiter || *byte == b'\n');
        end.map_or(text.len(), |end| at + end)
    };
    let start = text.iter().take_while(|byte| **byte == b' ').count();
    if text.get(start) != Some(&b'"') {
        let end = end_after(start);
        return Ok((Cow::Borrowed(&text[..end]), end));
    }
    let (mut cell, mut at) = (Vec::new(), start + 1);
    loop {
        let quote = text[at..].iter().position(|byte| *byte == b'"');
        let quote = at + quote.ok_or("a quote is not closed")?;
        cell.extend_from_slice(&text[at..quote]);
        at = quote + 1;
        // Two quotes stand for one.
        if text.get(at) != Some(&b'"') {
            break;
        }
        cell.push(b'"');
        at += 1;
    }
    let end = end_after(at);
    let is_closed = text[at..end].trim_ascii().is_empty();
    if is_closed { Ok((Cow::Owned(cell), end)) } else { Err("its quotes don't match") }
}
