//! A minimal HTTP client for metrics and the API of Prometheus, with one request per connection.

use super::EVENTUALLY;
use std::io::{Read, Write};
use std::net::TcpStream;

/// A response.
#[derive(Debug)]
pub struct Page {
    pub status: u16,
    /// The headers, unparsed.
    pub head: String,
    pub body: String,
}

impl Page {
    /// Returns the value of a header. Upper and lower case are equivalent.
    pub fn header(&self, name: &str) -> &str {
        let mut lines = self.head.lines().filter_map(|line| line.split_once(": "));
        let found = lines.find(|(found, _)| found.eq_ignore_ascii_case(name));
        found.map_or("", |(_, value)| value)
    }

    /// Returns the value of a metric's sample, given its name with labels; `None` if there is none.
    pub fn sample(&self, name: &str) -> Option<f64> {
        let mut samples = self.body.lines().filter_map(|line| line.rsplit_once(' '));
        samples.find(|(found, _)| *found == name).map(|(_, value)| value.parse().unwrap())
    }
}

/// Sends a request unchanged. Returns the response.
pub fn exchange(addr: &str, request: &[u8]) -> Page {
    let mut stream =
        TcpStream::connect(addr).unwrap_or_else(|error| panic!("no connection to {addr}: {error}"));
    stream.set_read_timeout(Some(EVENTUALLY)).unwrap();
    stream.write_all(request).unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    let answer = String::from_utf8(answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    Page { status, head: head.to_owned(), body: body.to_owned() }
}

/// Requests `GET path` with these headers, each ended by a line break.
pub fn get_with(addr: &str, path: &str, headers: &str) -> Page {
    // With HTTP/1.0, the server closes the connection after the response, and does not send chunks.
    exchange(addr, format!("GET {path} HTTP/1.0\r\nHost: {addr}\r\n{headers}\r\n").as_bytes())
}

/// Requests `GET path` with a login such as `user:password`.
pub fn get_as(addr: &str, path: &str, login: &str) -> Page {
    let login = data_encoding::BASE64.encode(login.as_bytes());
    get_with(addr, path, &format!("Authorization: Basic {login}\r\n"))
}

/// Requests `GET path`.
pub fn get(addr: &str, path: &str) -> Page {
    get_with(addr, path, "")
}
