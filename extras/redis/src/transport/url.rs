//! Parses the URLs of an [`Endpoint`].

use std::path::PathBuf;
use std::str::FromStr;

use mtaio::ConfigError;

use super::endpoint::{Address, DEFAULT_USER, Endpoint, HIDDEN};
use super::login::Login;

const DEFAULT_HOST: &str = "localhost";
const DEFAULT_PORT: u16 = 6379;
const SHAPE: &str = "redis://[[user]:password@]host[:port][/database]";

impl FromStr for Endpoint {
    type Err = ConfigError;

    fn from_str(url: &str) -> Result<Self, ConfigError> {
        // A URL from a file or a secret store often ends with a line break.
        parse(url.trim()).map_err(|error| {
            // An unescaped `&` or `#` can move part of a password parameter into any later field.
            let lowercase = url.to_ascii_lowercase();
            if ["pass=", "password=", "pwd="].iter().any(|name| lowercase.contains(name)) {
                return ConfigError::new(error.field(), HIDDEN, error.allowed());
            }
            error
        })
    }
}

fn parse(url: &str) -> Result<Endpoint, ConfigError> {
    let Some((scheme, rest)) = url.split_once("://") else {
        // Anything but `host:port` may be another client's connection string, or a bare password.
        let is_address = |(host, port)| is_word(host) && is_port(port);
        let is_safe = url.is_empty() || url.split_once(':').is_some_and(is_address);
        return Err(ConfigError::new("url", quoted_if(is_safe, url), SHAPE));
    };
    // Options separated by commas, as in StackExchange.Redis, would be mistaken for a host or a user.
    if rest.to_ascii_lowercase().contains(",password=") {
        return Err(ConfigError::new("url", HIDDEN, SHAPE));
    }
    // Split at the last `@`, so that no part of a password is shown as the host.
    let (login, rest) = match rest.rsplit_once('@') {
        Some((login, rest)) => (parse_login(login)?, rest),
        None => (None, rest),
    };
    let (rest, fragment) = rest.split_once('#').map_or((rest, None), |(a, b)| (a, Some(b)));
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    let endpoint = match scheme {
        "redis" | "valkey" => parse_tcp(place)?,
        "rediss" | "valkeys" => parse_tcp(place)?.with_tls(),
        "unix" | "redis+unix" | "valkey+unix" => Endpoint::unix(parse_path(place)?),
        _ => {
            let allowed = "redis, rediss, valkey, valkeys, unix, redis+unix or valkey+unix";
            return Err(ConfigError::new("scheme", quoted_if(is_word(scheme), scheme), allowed));
        }
    };
    if let Some(fragment) = fragment {
        let allowed = "none: configure certificates on the connector";
        return Err(ConfigError::new("fragment", quoted(fragment), allowed));
    }
    parse_query(query, Endpoint { login, ..endpoint })
}

fn parse_login(text: &str) -> Result<Option<Login>, ConfigError> {
    if text.contains(['/', '?', '#']) {
        let allowed = "percent-encoded where it has `/`, `?` or `#`";
        return Err(ConfigError::new("password", HIDDEN, allowed));
    }
    let (user, password) = text.split_once(':').unwrap_or((text, ""));
    let user = match user {
        "" if text.is_empty() => return Ok(None),
        "" => DEFAULT_USER.to_owned(),
        // Without a colon, the user name may really be a password.
        user if user == text => decoded("password", user)?,
        user => decoded("user", user)?,
    };
    Ok(Some(Login::new(user, decoded("password", password)?)))
}

fn parse_tcp(place: &str) -> Result<Endpoint, ConfigError> {
    let (place, path) = place.split_once('/').unwrap_or((place, ""));
    let Address { host, port, .. } = parse_address(place)?;
    Ok(Endpoint::new(host, port).with_database(parse_database(path)?))
}

fn parse_path(path: &str) -> Result<PathBuf, ConfigError> {
    if !path.starts_with('/') || path.len() == 1 {
        let allowed = "an absolute path, as in unix:///run/redis.sock";
        return Err(ConfigError::new("path", quoted(path), allowed));
    }
    decoded("path", path).map(PathBuf::from)
}

fn parse_address(place: &str) -> Result<Address, ConfigError> {
    let no_host = || {
        // If the URL lacks the `@` and the host, `place` holds the credentials, which must not be shown.
        let is_ipv6 = place.chars().all(|c| c.is_ascii_hexdigit() || "[:.]".contains(c));
        let shown = quoted_if(is_ipv6 || !place.contains([':', '=']), place);
        ConfigError::new("host", shown, "a name, an IPv4 address, or an [IPv6 address]")
    };
    let (host, port) = match place.strip_prefix('[') {
        Some(rest) => {
            let (host, rest) = rest.split_once(']').ok_or_else(no_host)?;
            match rest.strip_prefix(':') {
                _ if host.is_empty() => return Err(no_host()),
                Some(port) => (host, Some(port)),
                None if rest.is_empty() => (host, None),
                None => return Err(no_host()),
            }
        }
        None => match place.split_once(':') {
            // An IPv6 address without brackets.
            Some((_, port)) if port.contains(':') => return Err(no_host()),
            Some((host, port)) => (host, Some(port)),
            None => (place, None),
        },
    };
    if host.contains(|c: char| c.is_whitespace() || c.is_control() || c == '=') {
        return Err(no_host());
    }
    let host = if host.is_empty() { DEFAULT_HOST } else { host };
    let port = match port {
        None => DEFAULT_PORT,
        Some(port) => number(port).filter(|&port| port != 0).ok_or_else(|| {
            ConfigError::new("port", quoted_if(is_port(port), port), "1 to 65535")
        })?,
    };
    Ok(Address { host: host.to_owned(), port, path: None, is_tls: false })
}

fn parse_database(path: &str) -> Result<u32, ConfigError> {
    if path.is_empty() {
        return Ok(0);
    }
    number(path).ok_or_else(|| ConfigError::new("database", quoted(path), "a number, as in /2"))
}

/// Applies the parameters after the `?`.
fn parse_query(query: &str, mut endpoint: Endpoint) -> Result<Endpoint, ConfigError> {
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        let default = || Login::new(DEFAULT_USER, "");
        match name {
            "db" | "database" => endpoint.database = parse_database(value)?,
            "protocol" => match value {
                "2" | "resp2" => endpoint.is_resp2 = true,
                "3" | "resp3" => {}
                _ => return Err(ConfigError::new("protocol", quoted(value), "2 or 3")),
            },
            "user" | "username" => {
                endpoint.login.get_or_insert_with(default).user = decoded("user", value)?;
            }
            "pass" | "password" => {
                endpoint.login.get_or_insert_with(default).password = decoded("password", value)?;
            }
            _ => {
                let allowed = "db, protocol, user or password: set other options on the builder";
                return Err(ConfigError::new("query", quoted(name), allowed));
            }
        }
    }
    Ok(endpoint)
}

/// Parses digits only; `parse` alone accepts a sign.
fn number<N: FromStr>(text: &str) -> Option<N> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) { text.parse().ok() } else { None }
}

fn decoded(field: &'static str, text: &str) -> Result<String, ConfigError> {
    let shown = || if field == "password" { HIDDEN.to_owned() } else { quoted(text) };
    decode_percent(text).ok_or_else(|| ConfigError::new(field, shown(), "UTF-8, percent-encoded"))
}

fn decode_percent(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(if byte == b'%' {
            let mut digit = || char::from(rest.next()?).to_digit(16);
            u8::try_from(digit()? * 16 + digit()?).ok()?
        } else {
            byte
        });
    }
    String::from_utf8(bytes).ok()
}

/// Quotes part of a URL for an error message, unless it has a `name=value` pair, which may be a secret.
fn quoted(part: &str) -> String {
    quoted_if(!part.contains('='), part)
}

fn quoted_if(is_safe: bool, part: &str) -> String {
    if is_safe { format!("{part:?}") } else { HIDDEN.to_owned() }
}

/// Whether `text` looks like a host name or a scheme.
fn is_word(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || "+-._".contains(c))
}

/// Whether `text` looks like a port number, valid or not.
fn is_port(text: &str) -> bool {
    text.len() <= 5 && text.chars().all(|c| c.is_ascii_digit() || "+-".contains(c))
}
