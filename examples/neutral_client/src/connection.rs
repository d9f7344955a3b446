use std::io;

use futures_util::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use http::header::{CONNECTION, CONTENT_LENGTH};
use http::{HeaderValue, Method, Request, Response};

use crate::error::ConnectionError;

/// Limits on a response head: its length in bytes, and the number of headers.
const MAX_HEAD: usize = 8 * 1024;
const MAX_HEADERS: usize = 32;

/// The maximum length of a response body, in bytes.
const MAX_BODY: usize = 64 * 1024;

/// A connection that serves one request at a time.
///
/// The caller owns the connection during a call. A cancelled call drops it, so no later call can
/// read the response of a cancelled one.
pub(crate) struct Connection<Io> {
    io: Io,
    /// Received bytes that are not part of a response yet.
    buffer: Vec<u8>,
}

/// The head of a response, and the lengths of head and body in bytes.
struct Head {
    response: Response<()>,
    len: usize,
    body: usize,
}

impl<Io: AsyncRead + AsyncWrite + Unpin> Connection<Io> {
    pub(crate) const fn new(io: Io) -> Self {
        Self { io, buffer: Vec::new() }
    }

    /// Sends a request and reads its response. Also returns whether the connection can be reused.
    pub(crate) async fn call(
        &mut self,
        request: &Request<String>,
    ) -> Result<(Response<Vec<u8>>, bool), ConnectionError> {
        let (method, path, body) = (request.method(), request.uri().path(), request.body());
        let mut head =
            format!("{method} {path} HTTP/1.1\r\nhost: directory\r\naccept: text/plain\r\n");
        if *method != Method::GET {
            head += &format!("content-length: {}\r\n", body.len());
        }
        for (name, value) in request.headers() {
            head += &format!("{name}: {}\r\n", String::from_utf8_lossy(value.as_bytes()));
        }
        self.io.write_all(format!("{head}\r\n{body}").as_bytes()).await?;
        self.io.flush().await?;

        let Head { response, len, body } = loop {
            if let Some(head) = parse(&self.buffer)? {
                break head;
            }
            if self.buffer.len() >= MAX_HEAD {
                return Err(ConnectionError::Protocol("the head is too long"));
            }
            self.read_some().await?;
        };
        while self.buffer.len() < len + body {
            self.read_some().await?;
        }
        let rest = self.buffer.split_off(len + body);
        let body = std::mem::replace(&mut self.buffer, rest).split_off(len);
        let closes = response.headers().get(CONNECTION).map(HeaderValue::as_bytes);
        let closes = closes.is_some_and(|how| how.eq_ignore_ascii_case(b"close"));
        // Trailing bytes after the response belong to no request, so don't reuse such a connection.
        Ok((response.map(|()| body), !closes && self.buffer.is_empty()))
    }

    /// Closes the connection, ignoring errors.
    pub(crate) async fn close(mut self) {
        let _ = self.io.close().await;
    }

    async fn read_some(&mut self) -> Result<(), ConnectionError> {
        let mut piece = [0; 1024];
        match self.io.read(&mut piece).await? {
            0 if self.buffer.is_empty() => Err(ConnectionError::Closed),
            0 => Err(ConnectionError::Io(io::ErrorKind::UnexpectedEof.into())),
            n => {
                self.buffer.extend_from_slice(&piece[..n]);
                Ok(())
            }
        }
    }
}

/// Parses the head of a response. Returns `None` if it is incomplete.
fn parse(bytes: &[u8]) -> Result<Option<Head>, ConnectionError> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut parsed = httparse::Response::new(&mut headers);
    let no_http = ConnectionError::Protocol("the response is not HTTP");
    let Ok(status) = parsed.parse(bytes) else { return Err(no_http) };
    let (httparse::Status::Complete(len), Some(code)) = (status, parsed.code) else {
        return Ok(None);
    };
    let mut response = Response::builder().status(code);
    for header in parsed.headers {
        response = response.header(header.name, header.value);
    }
    let Ok(response) = response.body(()) else { return Err(no_http) };
    let length = response.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok());
    let Some(body) = length.and_then(|length| length.trim().parse().ok()) else {
        return Err(ConnectionError::Protocol("the header `Content-Length` is missing"));
    };
    if body > MAX_BODY {
        return Err(ConnectionError::Protocol("the body is too long"));
    }
    Ok(Some(Head { response, len, body }))
}
