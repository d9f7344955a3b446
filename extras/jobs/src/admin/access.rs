//! Decides who may use the service.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::header::{ACCEPT, AUTHORIZATION, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode};
use mtaio::ConfigError;
use sha1_smol::{Digest, Sha1};

use super::page;
use super::reply::{Failure, html_response};

const CHALLENGE: &str = r#"Basic realm="jobs", charset="UTF-8""#;

const WRONG_PASSWORD: Refusal = Refusal {
    status: StatusCode::UNAUTHORIZED,
    error: "wrong or missing password",
    sentence: "The password is wrong or missing. Reload the page, and log in with any user name.",
};

const NOT_AUTHORIZED: Refusal = Refusal {
    status: StatusCode::FORBIDDEN,
    error: "not authorized",
    sentence: "You are not authorized to see this page.",
};

/// A request has to pass everything that is set.
#[derive(Clone, Default)]
pub(super) struct Access {
    password: Option<Password>,
    checks: Vec<Check>,
}

type Check = Arc<dyn Fn(&Parts) -> bool + Send + Sync>;

#[derive(Clone)]
struct Password {
    /// Comparing digests keeps the response time from revealing how much of a guess is right.
    digest: Digest,
    is_blank: bool,
}

impl Access {
    pub(super) fn set_password(&mut self, password: &str) {
        let digest = digest_of(password.as_bytes());
        self.password = Some(Password { digest, is_blank: password.trim().is_empty() });
    }

    pub(super) fn add_check(&mut self, check: Check) {
        self.checks.push(check);
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        match &self.password {
            None if self.checks.is_empty() => {
                Err(ConfigError::new("password", "none", "a call to `password` or `authorize`"))
            }
            // An empty environment variable must not open the service.
            Some(password) if password.is_blank => {
                Err(ConfigError::new("password", "blank", "a secret"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the response for a request that isn't admitted.
    pub(super) fn refusal(&self, request: &Parts) -> Option<Response<String>> {
        if self.password.as_ref().is_some_and(|password| !password.is_in(request)) {
            let mut response = WRONG_PASSWORD.response_to(request);
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(CHALLENGE));
            return Some(response);
        }

        let is_admitted = self.checks.iter().all(|admits| admits(request));
        (!is_admitted).then(|| NOT_AUTHORIZED.response_to(request))
    }
}

impl Password {
    fn is_in(&self, request: &Parts) -> bool {
        password_of(request).is_some_and(|found| digest_of(&found) == self.digest)
    }
}

/// A password that was read from a file ends with a line break, which nobody can type.
fn digest_of(mut password: &[u8]) -> Digest {
    while let [rest @ .., b'\r' | b'\n'] = password {
        password = rest;
    }
    Sha1::from(password).digest()
}

struct Refusal {
    status: StatusCode,
    /// For a program.
    error: &'static str,
    /// For a person.
    sentence: &'static str,
}

impl Refusal {
    fn response_to(&self, request: &Parts) -> Response<String> {
        let accepted = request.headers.get(ACCEPT).and_then(|value| value.to_str().ok());
        // Browsers put this type first when they open a page.
        if !accepted.is_some_and(|types| types.starts_with("text/html")) {
            return Failure::new(self.status, self.error).into_response();
        }

        let mut response = html_response(page::notice(self.sentence));
        *response.status_mut() = self.status;
        response
    }
}

/// Parses the credentials of RFC 7617.
fn password_of(request: &Parts) -> Option<Vec<u8>> {
    let (scheme, login) = request.headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }

    let mut login = BASE64_STANDARD.decode(login.trim()).ok()?;
    let colon = login.iter().position(|byte| *byte == b':')?;
    Some(login.split_off(colon + 1))
}
