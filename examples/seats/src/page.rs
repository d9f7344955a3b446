use std::collections::BTreeMap;
use std::io;

use futures_util::{AsyncReadExt, AsyncWriteExt};
use neutral_client::Connect;
use thiserror::Error;

/// A page of metrics in the Prometheus text format.
#[derive(Clone, Debug)]
pub struct Page(BTreeMap<String, f64>);

/// An error while fetching or checking the metrics page.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum PageError {
    /// The request failed.
    #[error("request for metrics failed: {0}")]
    Io(#[from] io::Error),
    /// The response is not a page of metrics.
    #[error("invalid response to a request for metrics: {0:?}")]
    Answer(String),
    /// A line has no valid series and number.
    #[error("invalid line in metrics: {0:?}")]
    Line(String),
    /// A series is missing or too small.
    #[error("wrong metric `{series}`: {value:?}, expected {least} or more")]
    Series {
        /// The name of the series.
        series: &'static str,
        /// Its value, if it exists.
        value: Option<f64>,
        /// The minimum that was expected.
        least: f64,
    },
}

impl Page {
    /// Requests the page from a service.
    ///
    /// # Errors
    ///
    /// [`PageError`] if the request fails or the page can't be parsed.
    pub async fn fetch<C: Connect>(connector: &C) -> Result<Self, PageError> {
        let mut io = connector.connect().await?;
        let request = b"GET /metrics HTTP/1.1\r\nhost: seats\r\nconnection: close\r\n\r\n";
        io.write_all(request).await?;
        io.flush().await?;
        let mut answer = String::new();
        io.read_to_string(&mut answer).await?;
        match answer.split_once("\r\n\r\n") {
            Some((head, text)) if head.starts_with("HTTP/1.1 200") => Self::parse(text),
            _ => Err(PageError::Answer(answer)),
        }
    }

    /// Parses a page.
    ///
    /// # Errors
    ///
    /// [`PageError::Line`] with the first line that is invalid or repeats a series.
    pub fn parse(text: &str) -> Result<Self, PageError> {
        let mut series = BTreeMap::new();
        for line in text.lines().filter(|line| !line.starts_with("# ")) {
            let number = line.rsplit_once(' ').and_then(|(name, number)| {
                let number = number.parse::<f64>().ok()?;
                Some((name.to_owned(), number)).filter(|(name, _)| is_series(name))
            });
            let (name, number) = number.ok_or_else(|| PageError::Line(line.to_owned()))?;
            if series.insert(name, number).is_some() {
                return Err(PageError::Line(line.to_owned()));
            }
        }
        Ok(Self(series))
    }

    /// Checks that a series exists and has at least this value.
    ///
    /// # Errors
    ///
    /// [`PageError::Series`] if it does not.
    pub fn has(&self, series: &'static str, least: f64) -> Result<(), PageError> {
        match self.0.get(series).copied() {
            Some(value) if value >= least => Ok(()),
            value => Err(PageError::Series { series, value, least }),
        }
    }
}

/// Whether the text is `name` or `name{labels}`.
fn is_series(text: &str) -> bool {
    let (name, labels) = text.split_once('{').unwrap_or((text, "}"));
    !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && labels.ends_with('}')
}
