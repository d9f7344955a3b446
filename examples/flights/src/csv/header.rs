use std::borrow::Cow;
use std::iter;

use super::cell::Cell;
use super::record::{Cells, Record};

/// The characters that may separate cells.
const DELIMITERS: [u8; 4] = *b",;\t|";

/// The magic bytes of compressed files, and the tool that unpacks each.
const PACKED: [(&[u8], &str); 4] = [
    (b"\x1f\x8b", "gunzip"),
    (b"BZh", "bunzip2"),
    (b"\xfd7zXZ", "unxz"),
    (b"(\xb5/\xfd", "unzstd"),
];

/// Why a file with NUL in its header is rejected.
const HAS_NUL: &str = "has NUL bytes, as a binary file or UTF-16 without a byte-order mark does: \
    save it as CSV in UTF-8";

/// How many lines are searched for the header. A title and notes may precede it.
const SEARCHED: usize = 20;

/// How the rows are laid out.
pub(super) struct Header<const N: usize> {
    pub(super) delimiter: u8,
    /// The number of columns, excluding unnamed trailing ones.
    width: usize,
    /// The columns that the program reads, with their indexes. An optional column may have none.
    columns: [(&'static str, Option<usize>); N],
}

/// A line that may be the header.
struct Line {
    delimiter: u8,
    /// Where the next line begins.
    end: usize,
    names: Result<Vec<String>, String>,
}

impl<const N: usize> Header<N> {
    /// Finds the line that names `columns`, with any delimiter, and returns where it ends. Order,
    /// case, spaces and underscores are ignored.
    pub(super) fn find(
        text: &[u8],
        columns: [&'static str; N],
        optional: &[&str],
    ) -> Result<(Self, usize), String> {
        let required: Vec<_> = columns.into_iter().filter(|it| !optional.contains(it)).collect();
        let missing = |line: &Line| required.iter().filter(|it| line.places(it).is_empty()).count();
        let lines = DELIMITERS.into_iter().flat_map(|delimiter| lines(text, delimiter));
        let Some(line) = lines.min_by_key(missing) else {
            return Err(format!("is empty, where a header with {} is needed", required.join(", ")));
        };
        let is_control = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
        let has_nul = text[..line.end].contains(&b'\0');
        if has_nul || missing(&line) > 0 && text.iter().take(1_000).any(is_control) {
            return Err(match PACKED.iter().find(|(start, _)| text.starts_with(start)) {
                Some((_, tool)) => format!("is compressed: unpack it first, with `{tool}`"),
                None if has_nul => HAS_NUL.to_owned(),
                None => "is not text: save it as CSV".to_owned(),
            });
        }
        let names =
            line.names.as_ref().map_err(|reason| format!("the header is malformed: {reason}"))?;
        let all = names.join(", ");
        let mut found = columns.map(|column| (column, None));
        for (column, place) in &mut found {
            *place = match line.places(column)[..] {
                [] if required.contains(column) => {
                    return Err(format!("has no column `{column}`, its columns are {all}"));
                }
                [] => None,
                [place] => Some(place),
                _ => return Err(format!("has several columns `{column}`, its columns are {all}")),
            };
        }
        let width = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
        Ok((Self { delimiter: line.delimiter, width, columns: found }, line.end))
    }

    /// The cells of a row that the program reads.
    pub(super) fn pick<'a>(&self, row: &'a Cells<'_>) -> Result<[Cell<'a>; N], String> {
        let has_more = row.iter().skip(self.width).any(|cell| !cell.trim_ascii().is_empty());
        if row.len() < self.width || has_more {
            let (count, width) = (row.len(), self.width);
            return Err(format!("the number of fields is {count}, the header's is {width}"));
        }
        Ok(self.columns.map(|(column, place)| {
            let saved = place.map_or(&b""[..], |place| &row[place]);
            Cell { column, saved }
        }))
    }
}

impl Line {
    /// The indexes of all columns with this name.
    fn places(&self, column: &str) -> Vec<usize> {
        let names = self.names.iter().flatten().enumerate();
        names
            .filter(|(_, name)| letters(name).eq(letters(column)))
            .map(|(place, _)| place)
            .collect()
    }
}

/// The first non-blank lines of a file.
fn lines(text: &[u8], delimiter: u8) -> impl Iterator<Item = Line> {
    let mut end = 0;
    let records = iter::from_fn(move || {
        let record = Record::first(&text[end..], delimiter);
        end += record.text.len();
        (!record.text.is_empty()).then_some((end, record))
    });
    let lines = records.filter(move |(_, record)| !record.is_blank(delimiter)).take(SEARCHED);
    lines.map(move |(end, record)| {
        let name = |cell: &Cow<[u8]>| String::from_utf8_lossy(cell).trim().to_owned();
        Line { delimiter, end, names: record.cells.map(|cells| cells.iter().map(name).collect()) }
    })
}

/// The letters and digits of a column's name, which identify it.
fn letters(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|letter| letter.is_alphanumeric()).flat_map(char::to_lowercase)
}
