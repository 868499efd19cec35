//! ACL: the users of a server, and their file.

use super::index::Index;
use super::options::int;
use super::row::Context;
use crate::acl::{self, Change, DEFAULT, Selector, all_categories, hex};
use crate::config::{NewChannels, Setting, read_text};
use crate::filesystem::Draft;
use crate::resp::renames::{Name, RENAMES};
use crate::resp::{Args, Error, Reply};
use crate::state::Server;
use crate::stats::clock::to_unix;
use rustix::rand::{GetRandomFlags, getrandom};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

/// Tools know the first sentence from Redis.
const NO_FILE: Error = Error::new(
    "ERR This Redis instance is not configured to use an ACL file. Start it with --aclfile FILE.",
);

const WOULD_OPEN: Error = Error::new(
    "ERR the ACL file lacks the user default, which would then need no password: add it. No user was changed.",
);

fn all_channels(server: &Server) -> bool {
    NewChannels::All == server.config.choice_of(Setting::AclPubsubDefault)
}

fn file(server: &Server) -> Result<String, Error> {
    Some(server.config.text_of(Setting::Aclfile)).filter(|path| !path.is_empty()).ok_or(NO_FILE)
}

/// Returns the users that the ACL file or the directives of a server define, as they are stored.
pub(crate) fn configured_users(server: &Server) -> Result<String, String> {
    let mut lines = server.config.users();
    if let Ok(path) = file(server) {
        if let Some(line) = lines.first() {
            return Err(format!("{}: with aclfile, users belong into {path}", line.place));
        }
        let unreadable = |error| format!("cannot read the ACL file {path}: {error:#}");
        lines = acl::lines_of(&path, &read_text(&path).map_err(unreadable)?)?;
    }
    acl::text_of(&lines, server.commands, all_channels(server))
}

/// Parses ACL SETUSER, DELUSER or LOAD.
pub(crate) fn acl_change(server: &Server, args: Args<'_>) -> Result<Change, Error> {
    if args.is(1, "DELUSER") {
        return Ok(Change::Delete(args.from(2).map(<[u8]>::to_vec).collect()));
    }
    if args.is(1, "LOAD") {
        file(server)?;
        let unchanged = |reason| Error::from(format!("ERR {reason}. No user was changed."));
        let text = configured_users(server).map_err(unchanged)?;
        let is_closed_by_acl = server.has_password() && !server.config.has_password();
        if is_closed_by_acl && !acl::by_name(&text)?.contains_key(DEFAULT) {
            return Err(WOULD_OPEN);
        }
        return Ok(Change::Load(text));
    }
    // A member without a password must not open the others by accident.
    let inherited = Some(Vec::from_iter(server.config.password_digest()))
        .filter(|own| !own.is_empty() || server.cluster_handle().is_none());
    Ok(Change::set(args.at(2), args.from(3), all_channels(server), inherited))
}

/// Applies CONFIG SET requirepass to `default`, if ACL has defined that user.
pub(super) fn require_password(server: &Server, password: &str) -> Result<(), Error> {
    if !server.users.default_user().is_defined() {
        return Ok(());
    }
    if server.cluster_handle().is_some() {
        return Err(Error::new(
            "ERR ACL defines the user default for the whole cluster: use ACL SETUSER default resetpass >PASSWORD",
        ));
    }
    server.change_users(&password_change(password)).map(drop)
}

/// Returns the change of `default` that a value of `requirepass` stands for.
pub(crate) fn password_change(password: &str) -> Change {
    Change::password(&acl::password_rule(password))
}

pub(super) fn change(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let change = acl_change(cx.server, args)?;
    change.reply(cx.server.change_users(&change)?, reply);
    Ok(())
}

pub(super) fn save(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let path = file(cx.server)?;
    let _changing = cx.server.users.lines.lock();
    let users = cx.server.users.text();
    replace(Path::new(&path), users.as_bytes())
        .map_err(|error| Error::from(format!("ERR cannot replace the ACL file {path}: {error}")))?;
    cx.server.process.precedence.get().inspect(|it| it.record_users(&users));
    reply.ok();
    Ok(())
}

/// Replaces a file atomically. It keeps its mode, and a link to it stays one.
pub(super) fn replace(path: &Path, text: &[u8]) -> io::Result<()> {
    let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
    // Several servers may share the file.
    let temporary = path.with_extension(format!("{:x}.new", fastrand::u64(..)));
    let old = fs::metadata(&path);
    let mut draft = Draft::create(temporary, path)?;
    if let Ok(old) = old {
        // As far as this process may.
        drop(fchown(&draft.file, None, Some(old.gid())));
        drop(fchown(&draft.file, Some(old.uid()), None));
        crate::filesystem::set_permissions(&draft.file, old.permissions())?;
    }
    draft.file.write_all(text)?;
    draft.commit()
}

fn strings(reply: &mut Reply<'_>, all: impl ExactSizeIterator<Item = impl AsRef<[u8]>>) {
    reply.array(all.len());
    all.for_each(|one| reply.bulk(one.as_ref()));
}

/// Returns the only argument of a subcommand, if it is given.
fn optional(args: Args<'_>) -> Result<Option<&[u8]>, Error> {
    if args.len() > 3 {
        let text = b"ERR unknown subcommand or wrong number of arguments for '";
        return Err(Error::quoting(&[text, args.at(1), b"'. Try ACL HELP."]));
    }
    Ok(args.get(2))
}

pub(super) fn names(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    strings(reply, cx.server.users.all().iter().map(|user| &user.name));
    Ok(())
}

pub(super) fn list(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let lines = cx.server.users.all().into_iter().map(|user| {
        let rules = cx.server.rules_of(user.defined()).describe().join(&b' ');
        [b"user", &user.name[..], &rules].join(&b' ')
    });
    strings(reply, lines);
    Ok(())
}

pub(super) fn getuser(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let Some(user) = cx.server.users.find(args.at(2)) else {
        reply.null();
        return Ok(());
    };
    let describe = |selector: &Selector, reply: &mut Reply<'_>| {
        for (name, rules) in ["commands", "keys", "channels"].into_iter().zip(selector.parts()) {
            reply.bulk(name.as_bytes());
            reply.bulk(&rules.join(&b' '));
        }
    };
    let rules = cx.server.rules_of(user.defined());
    reply.map(6);
    reply.bulk(b"flags");
    reply.set(rules.flags().len());
    rules.flags().iter().for_each(|flag| reply.bulk(flag.as_bytes()));
    reply.bulk(b"passwords");
    strings(reply, rules.passwords.iter().map(|hash| hex(hash)));
    describe(&rules.root, reply);
    reply.bulk(b"selectors");
    reply.array(rules.selectors.len());
    for selector in &rules.selectors {
        reply.map(3);
        describe(selector, reply);
    }
    Ok(())
}

pub(super) fn cat(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let Some(name) = optional(args)? else {
        strings(reply, all_categories().iter());
        return Ok(());
    };
    let unknown = || Error::quoting(&[b"ERR Unknown category '", name, b"'"]);
    let category =
        all_categories().into_iter().find(|known| args.is(2, known)).ok_or_else(unknown)?;
    strings(reply, acl::members(cx.server.commands, category).iter().map(|entry| entry.full_name));
    Ok(())
}

pub(super) fn genpass(
    _: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let bits @ 1..=4096 = optional(args)?.map_or(Ok(256), int)? else {
        return Err(Error::new(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096",
        ));
    };
    let mut bytes = [0; 512];
    // The system may return only a part of more than 256 bytes.
    if !bytes.chunks_mut(256).all(|part| getrandom(part, GetRandomFlags::empty()) == Ok(256)) {
        return Err(Error::new("ERR the system gives no random numbers"));
    }
    reply.bulk(&hex(&bytes).as_bytes()[..(bits as usize).div_ceil(4)]);
    Ok(())
}

pub(super) fn dryrun(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    index: &'static Index,
) -> Result<(), Error> {
    let missing = |what: &[u8], at| Error::quoting(&[what, b" '", args.at(at), b"' not found"]);
    let user = cx.server.users.find(args.at(2)).ok_or_else(|| missing(b"ERR User", 2))?;
    let request = args.inner(3);
    if RENAMES.get().is_some_and(|renames| renames.resolve_request(request) == Name::Hidden) {
        return Err(missing(b"ERR Command", 3));
    }
    let found = index.lookup(request).map_err(|error| {
        if index.with_wrong_arity(request).is_some() { error } else { missing(b"ERR Command", 3) }
    })?;
    match user.check(found.id, request) {
        Ok(()) => reply.ok(),
        Err(denial) => {
            let reason = denial.explain(&index.entries[usize::from(found.id)], request);
            reply.bulk(&[b"This user ", &reason[..]].concat());
        }
    }
    Ok(())
}

pub(super) fn log(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (count, mut denials) = (optional(args)?, cx.server.denials.lock());
    if args.is(2, "RESET") {
        denials.entries.clear();
        reply.ok();
        return Ok(());
    }
    let entries = denials.entries.iter().take(count.map_or(Ok(10), int)?.max(0) as usize);
    reply.array(entries.len());
    for entry in entries {
        let refusal = &entry.refusal;
        reply.map(10);
        reply.bulk(b"count");
        reply.int(entry.count as i64);
        for (name, text) in [
            ("reason", refusal.reason.as_bytes()),
            ("context", refusal.context.as_bytes()),
            ("object", &refusal.object),
            ("username", &refusal.user),
        ] {
            reply.bulk(name.as_bytes());
            reply.bulk(text);
        }
        reply.bulk(b"age-seconds");
        reply.double(cx.now().saturating_sub(entry.last_ms) as f64 / 1000.0);
        reply.bulk(b"client-info");
        reply.bulk(&entry.client);
        for (name, number) in [
            ("entry-id", entry.id),
            ("timestamp-created", to_unix(entry.first_ms)),
            ("timestamp-last-updated", to_unix(entry.last_ms)),
        ] {
            reply.bulk(name.as_bytes());
            reply.int(number as i64);
        }
    }
    Ok(())
}

/// `LARDER AS user request`: runs a script or function whose commands are checked against the given rules. The
/// coordinator has checked the request itself.
pub(super) fn run_as(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    index: &'static Index,
) -> Result<(), Error> {
    let request = args.inner(3);
    let found = index.lookup(request)?;
    if found.row.run.runs.is_none() || request.is(0, "LARDER") {
        return Err(Error::new("ERR LARDER AS is for scripts and functions"));
    }
    let own = std::mem::replace(&mut cx.session.user, cx.server.users.carried(args.at(2))?);
    let result = (found.row.run.handler)(cx, request, reply);
    cx.session.user = own;
    result
}
