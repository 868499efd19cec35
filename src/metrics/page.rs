//! The files of the live page, which are served as they are in `page/`.

use hyper::header::{ACCEPT, HeaderValue};
use hyper::{HeaderMap, Request};

/// The path of what the page polls.
pub(super) const DATA: &str = "/page/live.json";

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const JS: &str = "text/javascript; charset=utf-8";

/// Nothing inline or from elsewhere runs, and scripts cannot turn strings into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

/// Returns the type and content of the file that a request asks for. Only browsers get the page at `/`.
pub(super) fn file<B>(request: &Request<B>) -> Option<(&'static str, &'static str)> {
    let accepted = request.headers().get(ACCEPT).and_then(|value| value.to_str().ok());
    let is_browser = accepted.is_some_and(|kinds| kinds.contains("text/html"));
    Some(match request.uri().path() {
        "/" if is_browser => (HTML, include_str!("page/index.html")),
        "/page/icon.svg" => ("image/svg+xml", include_str!("page/icon.svg")),
        "/page/style.css" => (CSS, include_str!("page/style.css")),
        "/page/charts.js" => (JS, include_str!("page/charts.js")),
        "/page/cluster.js" => (JS, include_str!("page/cluster.js")),
        "/page/dom.js" => (JS, include_str!("page/dom.js")),
        "/page/format.js" => (JS, include_str!("page/format.js")),
        "/page/main.js" => (JS, include_str!("page/main.js")),
        "/page/sizing.js" => (JS, include_str!("page/sizing.js")),
        "/page/tables.js" => (JS, include_str!("page/tables.js")),
        "/page/vendor/uPlot.iife.min.js" => (JS, include_str!("page/vendor/uPlot.iife.min.js")),
        "/page/vendor/uPlot.min.css" => (CSS, include_str!("page/vendor/uPlot.min.css")),
        "/page/vendor/LICENSE" => ("text/plain", include_str!("page/vendor/LICENSE")),
        _ => return None,
    })
}

/// Adds the headers that limit what a browser does with a response.
pub(super) fn confine(headers: &mut HeaderMap) {
    for (name, value) in [
        ("content-security-policy", POLICY),
        ("cross-origin-resource-policy", "same-origin"),
        ("x-content-type-options", "nosniff"),
        ("cache-control", "no-store"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}
