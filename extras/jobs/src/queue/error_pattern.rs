//! Reduces error messages to patterns, so that jobs with the same fault can be grouped.

/// The maximum length of a pattern in bytes. It has to fit in a URL.
const MAX_PATTERN_LEN: usize = 500;

/// After one of these words, a number from 400 to 599 is a status code.
const BEFORE_STATUS_CODE: [&str; 8] =
    ["status", "code", "http", "smtp", "error", "returned", "responded", "replied"];

/// Folds the parts of a message that differ from job to job.
pub(crate) fn pattern_of(message: &str) -> String {
    let folded = fold_rejected_string(message);
    let (mut pattern, mut previous) = (String::new(), "");
    let mut rest = folded.as_deref().unwrap_or(message);
    while let Some(start) = rest.find(char::is_alphanumeric) {
        let (gap, tail) = rest.split_at(start);
        let word = first_word(tail);
        rest = &tail[word.len()..];
        pattern.push_str(gap);
        let may_vary = word.contains(|char: char| char.is_ascii_digit() || char == '@');
        if may_vary && !is_status_code(previous, word, rest) {
            // `previous` stays, so that `HTTP/1.1 503` keeps its code.
            pattern.push('*');
        } else {
            pattern.push_str(word);
            previous = word;
        }
    }
    pattern.push_str(rest);
    while pattern.len() > MAX_PATTERN_LEN {
        pattern.pop();
    }
    pattern
}

/// Folds the part of a payload that serde quotes, as in `invalid type: string "Ada", expected u64`.
pub(crate) fn fold_rejected_string(message: &str) -> Option<String> {
    let (before, rest) = message.split_once(": string \"")?;
    let (_, expected) = rest.rsplit_once("\", expected ")?;
    Some(format!("{before}: string \"*\", expected {expected}"))
}

/// A word may have punctuation inside, as UUIDs, host names and mail addresses do.
fn first_word(text: &str) -> &str {
    let end = text.find(|char: char| !char.is_alphanumeric() && !"-_.@+".contains(char));
    text[..end.unwrap_or(text.len())].trim_end_matches(|char: char| !char.is_alphanumeric())
}

fn is_status_code(previous: &str, word: &str, rest: &str) -> bool {
    // As in `403 Forbidden`.
    let has_phrase = matches!(rest.as_bytes(), [b' ', b'A'..=b'Z', b'a'..=b'z', ..]);
    word.parse().is_ok_and(|code: u16| (400..600).contains(&code))
        && (has_phrase || BEFORE_STATUS_CODE.iter().any(|word| previous.eq_ignore_ascii_case(word)))
}
