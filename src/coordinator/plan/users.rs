//! Scripts take the rules of their user to the node, because links are shared. A node that cannot apply rules does not
//! know `LARDER AS` either, so it runs nothing.

use crate::command::Found;
use crate::resp::{Args, ArgsBuf, Error};
use crate::server::Session;

pub(crate) const NOT_ENFORCED: Error = Error::new(
    "NOPERM this script would run on a redis-server, which does not know the rules of this user: it needs ~* &* +@all",
);

/// Returns the rules that a request must take to its node, if any.
pub(crate) fn carried(session: &Session, found: Found) -> Option<&str> {
    session.user.limits.as_deref().filter(|_| found.row.run.runs.is_some())
}

/// Returns a request that runs a script under these rules.
pub(crate) fn as_user(rules: &str, args: Args<'_>) -> ArgsBuf {
    let head = [b"LARDER", &b"AS"[..], rules.as_bytes()];
    ArgsBuf::build(&head.into_iter().chain(args.from(0)).collect::<Vec<_>>())
}
