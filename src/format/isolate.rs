//! Formats names for human-readable text.

use std::fmt::{self, Display, Write};

use crate::causes::short_name;

/// Formats a name for use within a single line, without affecting the surrounding text. Line breaks and other control
/// characters, including bidirectional overrides, are escaped (as in `\n`), and right-to-left text is isolated.
pub(crate) struct Isolated<'a>(pub(crate) &'a str);

impl Display for Isolated<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
            return f.write_str(self.0);
        }
        let is_isolated = self.0.chars().any(is_from_right);
        if is_isolated {
            f.write_char('\u{2068}')?;
        }
        for char in self.0.chars() {
            if is_control(char) {
                write!(f, "{}", char.escape_default())?;
            } else {
                f.write_char(char)?;
            }
        }
        if is_isolated { f.write_char('\u{2069}') } else { Ok(()) }
    }
}

/// Formats a name for a table. It is cut too, because padding to over 65,535 characters panics.
pub(crate) fn name_cell(name: &str) -> String {
    Isolated(&short_name(name)).to_string()
}

/// Whether a character controls a terminal, breaks the line, or changes the direction of a text.
fn is_control(char: char) -> bool {
    char.is_control()
        || matches!(
            char,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Whether a letter belongs to a script that is written from right to left.
const fn is_from_right(char: char) -> bool {
    matches!(
        char,
        '\u{590}'..='\u{8ff}'
            | '\u{fb1d}'..='\u{fdff}'
            | '\u{fe70}'..='\u{fefc}'
            | '\u{10800}'..='\u{10fff}'
            | '\u{1e800}'..='\u{1efff}'
    )
}

#[test]
fn a_name_changes_nothing_around_it() {
    let shown = |name: &str| Isolated(name).to_string();
    assert_eq!(shown("payments/é"), "payments/é");
    assert_eq!(shown("a\u{202e}b\u{2069}"), "a\\u{202e}b\\u{2069}");
    assert_eq!(shown("מחיר 3"), "\u{2068}מחיר 3\u{2069}");
    assert_eq!(shown("a\n\r\t\u{1b}[2J"), r"a\n\r\t\u{1b}[2J");
    assert_eq!(shown("é\u{9b}2J\u{2028}\u{7f}"), r"é\u{9b}2J\u{2028}\u{7f}");
}
