//! The error for a transaction that not all nodes have executed. If nothing was executed, it is a node's own error,
//! such as EXECABORT; otherwise, it lists which commands ran on which node.

use crate::resp::raw::encode_error;
use crate::resp::{DISCARDED, Error};
use crate::server::failure::{Failure, NodeReply};
use bytes::Bytes;

/// Maximum number of commands, or ranges of commands, that are listed per node.
const NAMED_MAX: usize = 16;

/// Stands for the reply to a part that was not sent because another node refused its own.
pub(crate) const NOT_SENT: Failure =
    Failure::NotRun(Error::new("ERR not sent, because another node refused its part"));

/// The outcome of a node's part.
#[derive(Clone, Copy, PartialEq)]
enum PartOutcome {
    Executed,
    /// There is no valid reply, so it may have been executed.
    Unknown,
    NotExecuted,
}

struct PartReport<'a> {
    node: &'a str,
    /// The queued commands of the part, counted from 1.
    commands: Vec<usize>,
    fate: PartOutcome,
    error: Option<Bytes>,
    why: String,
}

/// The parts of a transaction that failed.
#[derive(Default)]
pub(crate) struct FailedExec<'a>(Vec<PartReport<'a>>);

impl<'a> FailedExec<'a> {
    /// Adds the part of a node.
    pub(crate) fn add(&mut self, node: &'a str, commands: Vec<usize>, reply: &NodeReply) {
        let (fate, error) = match reply {
            Ok(reply) if reply.first() == Some(&b'-') => {
                (PartOutcome::NotExecuted, Some(reply.clone()))
            }
            Ok(reply) if reply.first() == Some(&b'*') => (PartOutcome::Executed, None),
            Ok(_) => {
                let error = Error::new("ERR unexpected reply to EXEC");
                (PartOutcome::Unknown, Some(encode_error(&error)))
            }
            Err(error) if *error == NOT_SENT => (PartOutcome::NotExecuted, None),
            Err(failure @ Failure::MayHaveRun(_)) => (PartOutcome::Unknown, Some(failure.encode())),
            Err(failure) => (PartOutcome::NotExecuted, Some(failure.encode())),
        };
        let why = match reply {
            Err(Failure::MayHaveRun(why)) => why.clone(),
            _ => error.as_deref().map_or("it was not sent".to_owned(), reason),
        };
        self.0.push(PartReport { node, commands, fate, error, why });
    }

    /// Returns the error reply to EXEC.
    pub(crate) fn encode(&self) -> Bytes {
        let strange = || encode_error(&Error::new("ERR a node sent an unexpected reply to EXEC"));
        let first = || self.0.iter().find_map(|part| part.error.clone()).unwrap_or_else(strange);
        let parts = self.0.as_slice();
        if let [_] = parts {
            return first();
        }
        if parts.iter().all(|part| part.fate == PartOutcome::NotExecuted) {
            return first();
        }
        let described: Vec<String> = parts.iter().map(PartReport::describe).collect();
        let text = format!("ERR EXEC may be applied in part: {}", described.join("; "));
        encode_error(&Error::from(text))
    }
}

impl PartReport<'_> {
    fn describe(&self) -> String {
        let (commands, node, why) = (self.commands_text(), self.node, &self.why);
        match self.fate {
            PartOutcome::Executed => format!("{commands} ran on node {node}"),
            PartOutcome::Unknown => format!("{commands} may have run on node {node} ({why})"),
            PartOutcome::NotExecuted => format!("{commands} did not run on node {node} ({why})"),
        }
    }

    /// Returns a text such as `commands 1-3, 7`.
    fn commands_text(&self) -> String {
        let runs = self.commands.chunk_by(|one, next| one + 1 == *next);
        let mut named: Vec<String> = runs
            .map(|run| match run {
                [first, .., last] => format!("{first}-{last}"),
                run => run.iter().map(usize::to_string).collect(),
            })
            .collect();
        if named.len() > NAMED_MAX {
            named.truncate(NAMED_MAX);
            named.push("...".to_owned());
        }
        let noun = if self.commands.len() == 1 { "command" } else { "commands" };
        format!("{noun} {}", named.join(", "))
    }
}

/// Returns the text of an error reply, without the prefix that EXEC adds.
fn reason(error: &[u8]) -> String {
    let text = String::from_utf8_lossy(error.get(1..).unwrap_or_default());
    let text = text.trim_end().trim_end_matches('.');
    let text = text.strip_prefix(DISCARDED).unwrap_or(text);
    text.strip_prefix("ERR ").unwrap_or(text).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OOM: &str = "-EXECABORT Transaction discarded because of: OOM command not allowed.\r\n";

    fn reply(text: &'static str) -> NodeReply {
        Ok(Bytes::from_static(text.as_bytes()))
    }

    fn described(parts: &[(Vec<usize>, NodeReply)]) -> String {
        let nodes: Vec<String> = (0..parts.len()).map(|number| format!("h:{number}")).collect();
        let mut failure = FailedExec::default();
        for (node, (commands, reply)) in nodes.iter().zip(parts) {
            failure.add(node, commands.clone(), reply);
        }
        String::from_utf8(failure.encode().to_vec()).unwrap()
    }

    #[test]
    fn execabort_means_that_nothing_ran() {
        let down = || Err(Failure::CLUSTER_DOWN);
        assert_eq!(described(&[(vec![1], reply(OOM))]), OOM);
        assert_eq!(described(&[(vec![1], reply(OOM)), (vec![2], reply(OOM))]), OOM);
        assert_eq!(described(&[(vec![1], reply(OOM)), (vec![2], down())]), OOM);
        let both = [(vec![1, 2, 3, 7], reply("*4\r\n")), (vec![4], reply(OOM))];
        assert_eq!(
            described(&both),
            "-ERR EXEC may be applied in part: commands 1-3, 7 ran on node h:0; command 4 did not run on node h:1 (OOM \
             command not allowed)\r\n"
        );
        let silent = || Err(Failure::MayHaveRun("node h:1 did not answer within 9 ms".to_owned()));
        assert_eq!(
            described(&[(vec![1], silent())]),
            "-ERR node h:1 did not answer within 9 ms; the command may or may not have run\r\n"
        );
        assert_eq!(described(&[(vec![1], Err(NOT_SENT)), (vec![2], reply(OOM))]), OOM);
        assert_eq!(
            described(&[(vec![2], down()), (vec![1, 3], silent())]),
            "-ERR EXEC may be applied in part: command 2 did not run on node h:0 (CLUSTERDOWN Hash slot not served); \
             commands 1, 3 may have run on node h:1 (node h:1 did not answer within 9 ms)\r\n"
        );
    }

    #[test]
    fn long_lists_of_commands_are_cut() {
        let odd = (0..100).map(|number| 2 * number + 1).collect();
        let text = described(&[(odd, reply("*100\r\n")), (vec![2], reply(OOM))]);
        assert!(text.contains("commands 1, 3, 5,") && text.contains(" 31, ... ran on"), "{text}");
    }
}
