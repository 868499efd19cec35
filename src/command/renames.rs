//! Applies `rename-command` to the command table: see [`crate::resp::renames`].

use super::index::{unknown_command, unknown_subcommand};
use super::table::INDEX;
use crate::resp::renames::{Name, RENAMES, Renames};
use crate::resp::{Args, ArgsBuf, Error};
use crate::spec::flag;
use crate::state::Session;

/// Gives the process its names. Clients also lose the internal subcommands of LARDER, which could do the work of a hidden
/// command. If the process `has_members`, the two subcommands stay by which members log in.
pub(crate) fn install(mut renames: Renames, has_members: bool) {
    if renames.is_empty() {
        return;
    }
    for row in INDEX.find(b"larder").iter().flat_map(|larder| larder.row.subcommands) {
        let is_removed = match row.name {
            "void" => false,
            "challenge" | "prove" => !has_members,
            "export" => renames.hides(b"sync"),
            "intake" | "apply" | "piece" => renames.hides(b"restore"),
            _ => row.flags & (flag::ADMIN | flag::OPERATES) == flag::ADMIN,
        };
        renames.subcommands.extend(is_removed.then_some(["larder", row.name]));
    }
    RENAMES.get_or_init(|| renames);
}

/// Returns the names that hold for a connection. Members and the server itself use the original names.
#[inline]
pub(crate) fn of(session: &Session) -> Option<&'static Renames> {
    RENAMES.get().filter(|_| !session.is_internal() && !session.client.is_inner())
}

/// Returns a request with the original name of its command, or `None` if the request has that name already.
///
/// # Errors
///
/// Redis's text for an unknown command or subcommand, if the name is hidden.
pub(crate) fn translate(
    renames: Option<&Renames>,
    args: Args<'_>,
) -> Result<Option<ArgsBuf>, Error> {
    let Some(renames) = renames else { return Ok(None) };
    let translated = match renames.resolve_request(args) {
        Name::Unchanged => None,
        Name::Of(command) => {
            let words: Vec<_> = [command.as_bytes()].into_iter().chain(args.from(1)).collect();
            Some(ArgsBuf::build(&words))
        }
        Name::Hidden => {
            let container = INDEX.find(args.at(0)).filter(|_| !renames.hides(args.at(0)));
            return Err(match container.zip(args.get(1)) {
                Some((container, name)) => unknown_subcommand(container.row, name),
                None => unknown_command(args),
            });
        }
    };
    // An import wraps its commands, and the node that unwraps them cannot tell that a client has sent them.
    let args = translated.as_ref().map_or(args, ArgsBuf::args);
    if args.is(0, "LARDER")
        && args.is(1, "APPLY")
        && args.get(5).is_some_and(|name| renames.hides(name))
    {
        return Err(unknown_command(args.inner(5)));
    }
    Ok(translated)
}
