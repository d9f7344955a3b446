//! Finds errors by a text that a person has typed or copied.

/// Ignores case and the kind and amount of whitespace. A `*` stands for any text, as it does in an
/// error's pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ErrorSearch(String);

impl ErrorSearch {
    #[cfg(any(feature = "admin", test))]
    pub(crate) fn new(text: &str) -> Self {
        Self(normalize(text))
    }

    pub(crate) fn matches(&self, error: &str) -> bool {
        let error = normalize(error);
        let mut parts = self.0.split('*');
        parts.try_fold(error.as_str(), |rest, part| Some(rest.split_once(part)?.1)).is_some()
    }
}

fn normalize(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").chars().flat_map(char::to_lowercase).collect()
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
            assert_eq!(ErrorSearch::new(text).matches(error), is_found, "{text:?}");
        }
    }
}
