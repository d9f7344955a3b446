//! Finds errors by a text that a person has typed or copied.

/// Ignores case and the kind and amount of whitespace. A `*` stands for any text, as it does in an
/// error's pattern. An unprintable character equals the escape that the admin page shows for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ErrorSearch(String);

impl ErrorSearch {
    /// Returns `None` for a text of only whitespace, which would find every error.
    #[cfg(any(feature = "admin", test))]
    pub(crate) fn new(text: &str) -> Option<Self> {
        let text = normalize(text);
        (!text.is_empty()).then_some(Self(text))
    }

    pub(crate) fn matches(&self, error: &str) -> bool {
        let error = normalize(error);
        let mut parts = self.0.split('*');
        parts.try_fold(error.as_str(), |rest, part| Some(rest.split_once(part)?.1)).is_some()
    }
}

fn normalize(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for char in text.replace("\r\n", "\n").chars() {
        if is_unprintable(char) {
            shown.extend(char.escape_unicode());
        } else {
            shown.extend(char.to_lowercase());
        }
    }
    shown.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Has to agree with `UNPRINTABLE` in the admin page's script.
fn is_unprintable(char: char) -> bool {
    match char {
        '\t' | '\n' => false,
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            true
        }
        _ => char.is_control(),
    }
}

#[cfg(test)]
mod tests {
    use super::ErrorSearch;

    #[test]
    fn a_search_finds_its_parts_in_order() {
        for (text, is_found) in [
            ("provider", true),
            ("ÜBER", true),
            (" is down: über ", true),
            ("Provider * is down: * 2*3", true),
            ("*", true),
            ("down * provider", false),
            ("down*down", false),
            ("isdown", false),
        ] {
            let error = "Provider 7 is down:\n\tüber 2*3";
            assert_eq!(ErrorSearch::new(text).unwrap().matches(error), is_found, "{text:?}");
        }
    }
}
