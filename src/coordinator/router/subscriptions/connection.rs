//! Keeps a line connected: to its node, and after a takeover to the standby, where the messages resume.

use super::line::{BUSY_PAUSE, Backlog, Line};
use crate::coordinator::backend::control::Control;
use crate::coordinator::backend::dial::Full;
use crate::coordinator::backend::handshake::{exchange, text_of};
use crate::coordinator::link::holding::TAKEOVER_MAX;
use crate::resp::raw::int;
use crate::resp::{ErrorCode, Socket, encode};
use crate::server::sleep;
use anyhow::{Error, Result, anyhow, bail, ensure};
use bytes::BytesMut;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Pause before the next attempt to connect. A new primary serves a few milliseconds after the table names it.
const RETRY: Duration = Duration::from_millis(20);

/// A connection on which the messages begin or resume.
struct Connection {
    node: Arc<Control>,
    socket: Socket,
    /// The offset at which the missed messages end.
    missed_until: u64,
}

/// What a node says to a new connection.
enum Answer {
    Accepted(Connection),
    /// A script is running.
    Busy,
    /// The node lacks messages that the line has not received.
    Gap,
}

/// Runs a line until messages may be lost, and then closes its subscribers.
pub(super) async fn run(line: Rc<Line>) {
    let Err(error) = stay_connected(&line).await;
    let node = line.node();
    tracing::debug!(node = node.addr, "cannot receive the messages of its channels: {error:#}");
    line.end(error.is::<Full>());
}

async fn stay_connected(line: &Line) -> Result<Infallible> {
    let mut connection = connect(line).await?;
    loop {
        let Connection { node, socket, missed_until } = &mut connection;
        tokio::select! {
            ended = line.serve(node.clone(), socket, *missed_until) => {
                if !expects_takeover(line) {
                    return ended;
                }
            }
            () = replaced(line, node) => {}
            error = given_up(line, node) => return Err(error),
        }
        // The old connection stays open until then: its end would make the old primary tell the standby to forget it.
        connection = connect(line).await?;
    }
}

/// Returns whether a line without a connection can hope for one at a standby.
fn expects_takeover(line: &Line) -> bool {
    line.can_resume()
        && (line.has_standby.get() || line.is_replaced.get())
        && line.server.lets_requests_wait()
}

/// Waits until a standby has taken the place of a node.
async fn replaced(line: &Line, node: &Arc<Control>) {
    while line.leads_to(node) {
        line.replaced.notified().await;
    }
}

/// Waits until a node is down, and neither returns nor is replaced in time. A machine that has died closes nothing.
async fn given_up(line: &Line, node: &Control) -> Error {
    loop {
        let reason = node.lost().await;
        let until = Instant::now() + TAKEOVER_MAX;
        let waiting = async {
            while expects_takeover(line) && Instant::now() < until {
                sleep(BUSY_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = waiting => return anyhow!("{reason}"),
            () = node.recovered() => {}
        }
    }
}

/// Connects to the line's node, or to a standby that takes over meanwhile.
async fn connect(line: &Line) -> Result<Connection> {
    let until = Instant::now() + TAKEOVER_MAX;
    // Until the first connection, the clients wait for a busy node as long as it takes, and miss nothing.
    let is_first = line.backlog.get() == Backlog::Unknown;
    loop {
        let node = line.node();
        let left = until.saturating_duration_since(Instant::now());
        let answer = tokio::select! {
            biased;
            answer = ask(line, &node) => answer,
            () = replaced(line, &node) => continue,
            reason = node.lost() => Err(anyhow!("{reason}")),
            () = sleep(left), if !is_first => bail!("no node has resumed the messages in time"),
        };
        match answer {
            Ok(Answer::Accepted(connection)) => {
                line.is_replaced.set(!line.leads_to(&node));
                return Ok(connection);
            }
            Ok(Answer::Gap) => bail!("it lacks messages that were published meanwhile"),
            Ok(Answer::Busy) if is_first || !left.is_zero() => sleep(BUSY_PAUSE).await,
            Ok(Answer::Busy) => bail!("it is busy with a script"),
            Err(error) if error.is::<Full>() || left.is_zero() || !expects_takeover(line) => {
                return Err(error);
            }
            Err(_) => sleep(RETRY).await,
        }
    }
}

/// Opens a connection, and asks the node to begin or to resume the line's backlog.
async fn ask(line: &Line, node: &Arc<Control>) -> Result<Answer> {
    let mut stream = node.connect_apart().await?;
    let hello = exchange(&mut stream, &[vec![b"HELLO", b"3"]]).await?.swap_remove(0);
    // Otherwise messages could not be distinguished from replies.
    ensure!(!hello.starts_with(b"-"), "it refuses RESP3: {}", text_of(&hello));
    let (id, offset) = match line.backlog.get() {
        Backlog::Kept(id) => (id, Some(line.received.get())),
        _ => (fastrand::u64(..1 << 63), None),
    };
    // After a takeover, a message that took the shortcut would overtake the missed ones.
    if let Some(index) = node.local().filter(|_| offset.is_none())
        && let Some(id) = int(&exchange(&mut stream, &[vec![b"CLIENT", b"ID"]]).await?[0])
    {
        line.open_shortcut(&line.server.local_nodes()[index], id as u64);
    }
    let (mut socket, mut backlog, mut missed_until) = (Socket::new(stream), Backlog::Missing, 0);
    if node.id.is_some() {
        let numbers: Vec<String> =
            [id].into_iter().chain(offset).map(|it| it.to_string()).collect();
        let words = ["LARDER", "BACKLOG"].into_iter().chain(numbers.iter().map(String::as_str));
        let mut request = BytesMut::new();
        encode(&mut request, words.map(str::as_bytes).collect::<Vec<_>>().into_iter());
        socket.send(&request).await?;
        let reply = socket.replies(1).await?.swap_remove(0);
        match (int(&reply).map(u64::try_from), ErrorCode::of_reply(&reply)) {
            (Some(Ok(end)), _) => (backlog, missed_until) = (Backlog::Kept(id), end),
            (_, Some(ErrorCode::Busy)) => return Ok(Answer::Busy),
            (_, Some(ErrorCode::TryAgain)) => bail!("it answers: {}", text_of(&reply)),
            _ if offset.is_some() => return Ok(Answer::Gap),
            // The subscriptions work without a backlog, but do not outlast a failover.
            _ => {}
        }
    }
    line.backlog.set(backlog);
    Ok(Answer::Accepted(Connection { node: node.clone(), socket, missed_until }))
}
