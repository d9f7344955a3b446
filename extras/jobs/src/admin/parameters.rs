//! Decodes and validates the values in the path and the query of a request.

use percent_encoding::percent_decode_str;

use super::reply::Failure;

/// The longest queue name, job id or group name, in bytes.
const MAX_NAME: usize = 200;

/// Returns the values of these parameters. An empty value counts as none, and any other parameter is an error.
pub(super) fn parameters<const N: usize>(
    query: &str,
    names: [&str; N],
) -> Result<[Option<String>; N], Failure> {
    let mut values = [const { None }; N];
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let index = names.iter().position(|known| *known == name).ok_or_else(|| {
            Failure::invalid("parameter", name, format_args!("one of {}", names.join(", ")))
        })?;
        if values[index].replace(decode(name, &value.replace('+', " "))?).is_some() {
            return Err(Failure::invalid("parameter", name, "it only once"));
        }
    }
    Ok(values.map(|value| value.filter(|value| !value.is_empty())))
}

pub(super) fn parse_choice<T: Copy>(
    field: &str,
    name: &str,
    allowed: &[T],
    name_of: fn(T) -> &'static str,
) -> Result<T, Failure> {
    allowed.iter().copied().find(|choice| name_of(*choice) == name).ok_or_else(|| {
        let names: Vec<&str> = allowed.iter().copied().map(name_of).collect();
        Failure::invalid(field, name, format_args!("one of {}", names.join(", ")))
    })
}

pub(super) fn check_name(field: &str, name: String) -> Result<String, Failure> {
    if (1..=MAX_NAME).contains(&name.len()) {
        return Ok(name);
    }
    Err(Failure::invalid(field, &name, format_args!("1 to {MAX_NAME} bytes")))
}

pub(super) fn decode(field: &str, text: &str) -> Result<String, Failure> {
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) => Ok(decoded.into_owned()),
        Err(_) => Err(Failure::invalid(field, text, "percent-encoded UTF-8")),
    }
}
