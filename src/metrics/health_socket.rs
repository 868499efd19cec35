//! Answers every HTTP request on a Unix socket like `/healthz`, for the health check of a container.

use super::guard::Guard;
use super::{EXCHANGE, HEAD_BYTES_MAX, Source, serve_on_thread, unavailable};
use crate::server::{Running, bind_unix};
use anyhow::Result;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::time::{sleep, timeout};

/// Serves the socket until the server stops. Only the server's own user may connect, so one request at a time suffices.
pub(crate) fn serve(path: &str, running: &mut Running) -> Result<()> {
    let listener = bind_unix(path, "600")?;
    let source = Source::new(running, None, Guard::new(""));
    serve_on_thread(running, async move {
        let listener = UnixListener::from_std(listener)?;
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                // No descriptors are left.
                sleep(Duration::from_millis(50)).await;
                continue;
            };
            let answer = service_fn(|_| async {
                Ok::<_, Infallible>(source.health().await.unwrap_or_else(|it| unavailable(&it)))
            });
            let served = http1::Builder::new()
                .keep_alive(false)
                .max_buf_size(HEAD_BYTES_MAX)
                .serve_connection(TokioIo::new(stream), answer);
            // The client reports a check that has failed.
            timeout(EXCHANGE, served).await.ok();
        }
    })
}
