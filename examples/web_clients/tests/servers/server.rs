//! An HTTP/1 and HTTP/2 server that fails on purpose.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use axum::body::Bytes;
use axum::http::Request;
use http_body_util::Full;

/// How the server responds to a request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Reply {
    /// This status, with the body `hello`. A 429 asks the client to retry after 1 s.
    Status(u16),
    /// HTTP/1 only: a redirect to this port on the same host.
    SeeOther(u16),
    /// The connection is closed without a response.
    Closes,
    /// The connection is closed in the middle of the response head.
    Midway,
    /// There is no response, and the connection stays open.
    Hangs,
    /// HTTP/2 only: the server sends GOAWAY without processing the request.
    Leaves,
}

/// Replies to each request in order, and then with 200.
pub struct Server {
    address: SocketAddr,
    requests: Arc<Mutex<usize>>,
}

impl Server {
    pub fn new(replies: &'static [Reply]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let requests = Arc::new(Mutex::new(0));
        let counted = Arc::clone(&requests);
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (stream, requests) = (stream.unwrap(), Arc::clone(&counted));
                // An error means that the client has closed the connection.
                thread::spawn(move || converse(stream, replies, &requests));
            }
        });
        Self { address, requests }
    }

    pub fn request(&self, method: &str) -> Request<Full<Bytes>> {
        let request = Request::builder().method(method).uri(format!("http://{}/", self.address));
        request.body(Full::from("content")).unwrap()
    }

    /// The number of requests that have arrived.
    pub fn count(&self) -> usize {
        *self.requests.lock().unwrap()
    }
}

fn converse(mut stream: TcpStream, replies: &[Reply], requests: &Mutex<usize>) -> io::Result<()> {
    let mut begin = [0; 24];
    stream.peek(&mut begin)?;
    let is_http2 = begin.starts_with(b"PRI");
    if is_http2 {
        stream.read_exact(&mut begin)?;
        stream.write_all(&frame(SETTINGS, 0, [0; 4], &[]))?;
    }
    loop {
        let id = if is_http2 { read_http2(&mut stream)? } else { read_http1(&mut stream)? };
        let reply = {
            let mut requests = requests.lock().unwrap();
            *requests += 1;
            replies.get(*requests - 1).copied().unwrap_or(Reply::Status(200))
        };
        let status = match reply {
            Reply::Status(status) => status,
            Reply::Midway => 200,
            Reply::SeeOther(_) => 303,
            Reply::Closes => return Ok(()),
            Reply::Hangs => continue,
            // GOAWAY with last stream id 0 and `NO_ERROR`.
            Reply::Leaves => {
                stream.write_all(&frame(GOAWAY, 0, [0; 4], &[0; 8]))?;
                // Closing with unread input would reset the connection, and the client could miss
                // the frame.
                return io::copy(&mut stream, &mut io::sink()).map(drop);
            }
        };
        let after = if status == 429 { "1" } else { "0" };
        let response = if is_http2 {
            // Each field starts with a zero byte, and each string with its length.
            let (status, mut head) = (status.to_string(), Vec::new());
            for field in [[":status", &*status], ["retry-after", after]] {
                head.push(0);
                for text in field {
                    head.push(text.len() as u8);
                    head.extend(text.as_bytes());
                }
            }
            [frame(HEADERS, 4, id, &head), frame(DATA, 1, id, b"hello")].concat()
        } else {
            let to = match reply {
                Reply::SeeOther(port) => format!("\r\nlocation: http://127.0.0.1:{port}/"),
                _ => String::new(),
            };
            let head =
                format!("HTTP/1.1 {status} \r\nretry-after: {after}\r\ncontent-length: 5{to}");
            format!("{head}\r\n\r\nhello").into_bytes()
        };
        if reply == Reply::Midway {
            return stream.write_all(&response[..12]);
        }
        stream.write_all(&response)?;
    }
}

fn read_http1(stream: &mut TcpStream) -> io::Result<[u8; 4]> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\ncontent") {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        request.extend(byte);
    }
    Ok([0; 4])
}

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

/// An HTTP/2 frame with its stream id.
fn frame(of_type: u8, flags: u8, id: [u8; 4], payload: &[u8]) -> Vec<u8> {
    [&[0, 0, payload.len() as u8, of_type, flags], &id[..], payload].concat()
}

/// Reads frames up to the end of a request, and returns its stream id.
fn read_http2(stream: &mut TcpStream) -> io::Result<[u8; 4]> {
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head)?;
        let [long, longer, length, of_type, flags, id @ ..] = head;
        let length = u32::from_be_bytes([0, long, longer, length]);
        stream.read_exact(&mut vec![0; length as usize])?;
        match (of_type, flags & 1) {
            (SETTINGS, 0) => stream.write_all(&frame(SETTINGS, 1, [0; 4], &[]))?,
            (DATA | HEADERS, 1) => return Ok(id),
            _ => {}
        }
    }
}
