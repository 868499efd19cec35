//! The writes of an import, which are kept until the target has confirmed them, and which of them to send again.

use crate::dump::{OwnedValue, Portions};
use crate::resp::ArgsBuf;
use anyhow::Result;
use smallvec::SmallVec;
use std::collections::{HashSet, VecDeque};

/// Gets the arguments of each request.
type Sink<'a> = &'a mut dyn FnMut(&[&[u8]]) -> Result<()>;

/// Larger payloads are sent in pieces: decoding them at once would stall the node.
pub(super) const PIECE_BYTES: usize = 64 << 10;

/// A write to one key.
pub(super) struct Write {
    /// The command of the source; `None` for a value, or for its removal.
    pub(super) command: Option<&'static str>,
    pub(super) db: u64,
    pub(super) key: SmallVec<u8, 48>,
    /// The time at which it is executed.
    pub(super) time: u64,
    pub(super) body: Body,
    /// The number of its requests whose replies have not been read.
    pub(super) awaited: usize,
    /// All its requests have been sent.
    pub(super) is_sent: bool,
}

pub(super) enum Body {
    Command(ArgsBuf),
    /// A value that is sent in pieces, with its deadline and its idle seconds.
    Pieces(OwnedValue, u64, u64),
}

impl Write {
    /// Returns whether the key is the same afterwards, whatever it was before.
    fn replaces(&self) -> bool {
        matches!(self.command, None | Some("unlink"))
    }

    /// Returns a function that passes the requests of the write, one at a time. A large value shares its memory.
    pub(super) fn requests(&self) -> impl FnOnce(Sink<'_>) -> Result<()> + use<> {
        let key = self.key.clone();
        let body = match &self.body {
            Body::Command(args) => Body::Command(args.clone()),
            Body::Pieces(value, deadline, idle_s) => {
                Body::Pieces(value.clone(), *deadline, *idle_s)
            }
        };
        move |send| match body {
            Body::Command(args) => send(&SmallVec::<&[u8], 8>::from_iter(args.args().from(0))),
            Body::Pieces(value, deadline, idle_s) => {
                let [deadline, idle_s] = [deadline, idle_s].map(|it| it.to_string());
                pieces(&key, value, &[b"LAST", deadline.as_bytes(), idle_s.as_bytes()], send)
            }
        }
    }
}

/// Passes the requests that store a value in pieces. `last` ends the last request.
fn pieces(
    key: &[u8],
    value: OwnedValue,
    last: &[&[u8]],
    send: &mut dyn FnMut(&[&[u8]]) -> Result<()>,
) -> Result<()> {
    let (mut portions, mut portion, mut number, mut has_more) =
        (Portions::new(value), Vec::new(), 0u64, true);
    while has_more {
        portion.clear();
        has_more = portions.next(&mut portion);
        // A portion is as long as its longest element.
        let mut pieces = portion.chunks(PIECE_BYTES).peekable();
        while let Some(piece) = pieces.next() {
            let digits = number.to_string();
            let mut args: Vec<&[u8]> = vec![b"LARDER", b"PIECE", key, digits.as_bytes(), piece];
            match (pieces.peek(), has_more) {
                (Some(_), _) => args.push(b"MORE"),
                (None, true) => args.push(b"PART"),
                (None, false) => args.extend(last),
            }
            send(&args)?;
            number += 1;
        }
    }
    Ok(())
}

/// Sorts the writes that an interruption has left unconfirmed. Each of them may or may not have run.
///
/// Returns those to send again: the ones that replace their keys, and all later ones for these keys. Also returns the
/// others, which could run twice.
pub(super) fn sort_out(unconfirmed: VecDeque<Write>) -> (VecDeque<Write>, Vec<Write>) {
    let (mut replaced, mut again, mut doubtful) = (HashSet::new(), VecDeque::new(), Vec::new());
    for write in unconfirmed {
        if write.replaces() {
            replaced.insert((write.db, write.key.clone()));
        }
        match replaced.contains(&(write.db, write.key.clone())) {
            true => again.push_back(Write { awaited: 0, is_sent: false, ..write }),
            false => doubtful.push(write),
        }
    }
    (again, doubtful)
}
