//! The commands of `larder import`: LARDER INTAKE, APPLY and PIECE.

use super::larder::number;
use crate::command::options::imported_form;
use crate::command::row::Context;
use crate::dump::{Assembly, Limits, OwnedValue, Unreadable};
use crate::feature::Feature;
use crate::resp::{Args, Error, Reply};
use crate::state::durability::replication::Kind;
use crate::state::{Arriving, ImportTerms, NO_INTAKE, Server, split_token};
use crate::stats::clock::{from_unix, stepped_ms};
use crate::store::{Classes, Expiry, Leaves, Policy};
use std::time::Duration;

const LEASE_MAX: Duration = Duration::from_secs(600);

/// `LARDER INTAKE token <BEGIN lease-ms time | RENEW time | FLUSH | FLUSHED | END>`. The reply changes if the node
/// restarts, or loses keys of slots that move to it. A standby that has taken over gives the same reply.
pub(crate) fn intake(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (server, node, token) = (cx.server, cx.server.node().ok_or(NO_INTAKE)?, args.at(2));
    let lost = server.member().map_or(0, |cluster| cluster.imports.lost());
    let identity = || {
        node.intake.peek(|it| format!("{} {}", it.terms.origin, lost - it.lost_before.min(lost)))
    };
    let before = identity();
    // The coordinator's table may be old, or this standby is about to take over: the import may go on at the primary.
    if before.is_none()
        && !args.is(3, "BEGIN")
        && server.member().is_some_and(|it| !it.is_serving())
    {
        return Err(Error::new("TRYAGAIN the node does not serve any slots at present"));
    }
    match args.len() {
        6 if args.is(3, "BEGIN") => {
            let lease = Duration::from_millis(number(args.at(4))?).min(LEASE_MAX);
            let ((token, generation), time) = (split_token(token), from_unix(number(args.at(5))?));
            let (token, origin) = (token.to_vec(), server.run_id.to_string());
            node.intake.begin(ImportTerms { token, generation, lease, time, origin }, lost)?;
            // Blocked clients would pop what is imported.
            server.clients.end_waits();
        }
        5 if args.is(3, "RENEW") => {
            let time = from_unix(number(args.at(4))?);
            node.intake.renew(token, |importer| importer.terms.time = time)?;
        }
        4 if args.is(3, "FLUSH") || args.is(3, "FLUSHED") => {
            node.intake.renew(token, |importer| importer.is_flushing = args.is(3, "FLUSH"))?;
        }
        4 if args.is(3, "END") => {
            let budget = &node.store.budget;
            let tolerance = budget.tolerance(node.store.compression.saved());
            let (excess, tier) = (budget.excess(0), &node.store.tier);
            let is_spilling = tier.is_on() && !tier.is_full(budget, 0) && !tier.has_bad_disk();
            node.intake.end(&server.config, &server.pause, token)?;
            note_import(server);
            // The last writes may have exceeded the limit, so that keys are evicted now.
            let evicts = budget.policy() != Policy::NoEviction;
            if excess > if evicts { 0 } else { tolerance } && !is_spilling {
                return Err(Error::OOM);
            }
        }
        _ => return Err(Error::SYNTAX),
    }
    let identity = identity().inspect(|_| note_import(server)).or(before);
    reply.array(1);
    reply.bulk(identity.unwrap_or_default().as_bytes());
    Ok(())
}

/// Tells the standby of a node which import is under way, if any.
pub(crate) fn note_import(server: &Server) {
    if let Some(node) =
        server.node().filter(|_| server.metadata.supports(Feature::InheritedImports))
    {
        node.intake.note(|note| node.replication.note(Kind::Import, note));
    }
}

/// `LARDER APPLY key token time command [arg ...]`. During an import, `node/intake.rs` executes the command instead.
pub(crate) fn apply(_: &mut Context<'_, '_>, _: Args<'_>, _: &mut Reply<'_>) -> Result<(), Error> {
    Err(NO_INTAKE)
}

/// `LARDER PIECE key number bytes <MORE | PART | LAST deadline idle-seconds>`: a piece of one of the
/// [`crate::dump::Portions`] of a value. Unlike RESTORE, this has no limit in size and never takes long.
pub(crate) fn piece(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (key, pieces) = (args.at(2), number(args.at(3))?);
    let intake = &cx.server.node().ok_or(NO_INTAKE)?.intake;
    let store = cx.keyspace.store().filter(|_| intake.is_on()).ok_or(NO_INTAKE)?;
    let last = match args.len() {
        6 if args.is(5, "MORE") || args.is(5, "PART") => None,
        8 if args.is(5, "LAST") => Some((number(args.at(6))?, number(args.at(7))?)),
        _ => return Err(Error::SYNTAX),
    };
    let earlier = intake.arriving.lock().take();
    let mut value = if pieces == 0 {
        let bytes = Some(store.budget.limit() as usize).filter(|&limit| limit > 0);
        let limits = Limits { bytes: bytes.unwrap_or(usize::MAX), ..Limits::default() };
        Arriving {
            key: key.to_vec(),
            pieces,
            portion: Vec::new(),
            assembly: Assembly::new(limits, -stepped_ms()),
        }
    } else {
        let value = earlier.filter(|value| value.key == key && value.pieces == pieces);
        value.ok_or(Error::new("ERR earlier pieces are missing; the slot may have moved"))?
    };
    value.pieces += 1;
    value.portion.extend_from_slice(args.at(4));
    if !args.is(5, "MORE") {
        value.assembly.add(&value.portion).map_err(refusal)?;
        value.portion.clear();
    }
    cx.keyspace.make_room_for(
        key,
        Leaves::Cached,
        key.len() + value.portion.len() + value.assembly.bytes(),
    )?;
    match last {
        Some((expires_at, idle_s)) => {
            put(cx, key, value.assembly.finish().map_err(refusal)?, expires_at)?;
            cx.keyspace.note_uses(key, Some(idle_s.min(u32::MAX.into())), None);
        }
        None => *intake.arriving.lock() = Some(value),
    }
    reply.ok();
    Ok(())
}

fn put(
    cx: &mut Context<'_, '_>,
    key: &[u8],
    value: OwnedValue,
    expires_at: u64,
) -> Result<(), Error> {
    let expires_at = from_unix(expires_at);
    if (1..=cx.now()).contains(&expires_at) {
        cx.keyspace.remove(key);
        return Ok(());
    }
    match value {
        OwnedValue::Str(string) => {
            let expiry = if expires_at == 0 { Expiry::Never } else { Expiry::At(expires_at) };
            cx.keyspace.put_as(key, (&string).into(), expiry, imported_form(&string))?;
        }
        OwnedValue::Object(object) => cx.keyspace.put_any(key, object, expires_at)?,
    }
    cx.keyspace.notify(Classes::GENERIC, "restore", key);
    Ok(())
}

fn refusal(reason: Unreadable) -> Error {
    if reason == Unreadable::TooLarge { Error::OOM } else { Error::new("ERR Bad data format") }
}
