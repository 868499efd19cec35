//! Why a request of a coordinator has got no reply from its node. Decisions depend on the variant; the words are only for the client.

use crate::resp::{Error, Output, Proto, Reply};
use bytes::Bytes;

pub(crate) const MAY_HAVE_RUN: &str = "the command may or may not have run";

/// The end of an error by which a node refuses a request. It is part of the protocol between members.
pub(crate) const NOTHING_EXECUTED: &[u8] = b"; nothing was executed\r\n";

/// Returns whether a request is known to have had no effect.
pub(crate) fn is_refused(reply: &NodeReply) -> bool {
    match reply {
        Ok(reply) => reply.starts_with(b"-") && reply.ends_with(NOTHING_EXECUTED),
        Err(failure) => matches!(failure, Failure::NotRun(_)),
    }
}

/// The reply of a node, which may be an error reply, or the reason why there is none.
pub(crate) type NodeReply = Result<Bytes, Failure>;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Failure {
    /// It has not run, or has been undone.
    NotRun(Error),
    /// It was sent, and then this has happened.
    MayHaveRun(String),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::NotRun(error)
    }
}

impl Failure {
    pub(crate) const CLUSTER_DOWN: Failure = Failure::NotRun(Error::CLUSTER_DOWN);

    /// Returns the error for the client.
    pub(crate) fn into_error(self) -> Error {
        match self {
            Failure::NotRun(error) => error,
            Failure::MayHaveRun(why) => Error::from(format!("ERR {why}; {MAY_HAVE_RUN}")),
        }
    }

    /// Returns that as a reply.
    pub(crate) fn encode(&self) -> Bytes {
        let mut output = Output::default();
        Reply::new(&mut output, Proto::Resp2).error(&self.clone().into_error());
        output.take()
    }
}
