//! Executes any command but a script within a transaction across nodes.

use super::across;
use crate::command::{Across, Found, Route};
use crate::coordinator::link::class::Class;
use crate::coordinator::plan::merge::merged;
use crate::coordinator::plan::transaction::{Origin, Source};
use crate::coordinator::plan::{Planned, Scan, Stop};
use crate::coordinator::transaction::attempt::{Attempt, Halt, Mode, When, slots_of};
use crate::resp::raw::encode_error;
use crate::resp::{Args, ArgsBuf, Error, parse_int};
use bytes::Bytes;

/// The least COUNT of SCAN in a script. Scripts pass a page to `unpack`, which returns at most 8,000 values.
const SCRIPT_PAGE: i64 = 4000;

/// Adds a command to a transaction. Returns where its reply comes from: with [`When::Now`], not from the commit.
pub(crate) async fn submit(
    attempt: &mut Attempt,
    request: (Found, Args<'_>),
    mode: Mode<'_>,
    when: When,
) -> Result<Origin, Halt> {
    let origin = match request.0.row.route {
        Route::Cursor => Origin::Known(Box::pin(scan(attempt, request, mode)).await?),
        _ => send(attempt, request, mode, when).await?,
    };
    attempt.track_read(request)?;
    if let (Origin::Known(reply), true) = (&origin, mode.in_script) {
        attempt.note_names(reply);
    }
    Ok(origin)
}

/// Returns a script's SCAN with a larger COUNT, which is only a hint. Each page costs a round trip while all keys are locked.
fn with_long_pages(args: Args<'_>) -> Option<ArgsBuf> {
    let at = (2..args.len()).step_by(2).rfind(|&at| args.is(at, "COUNT"));
    let count = at.map_or(Some(1), |at| parse_int(args.get(at + 1)?))?;
    // Of several, the last counts.
    let page = SCRIPT_PAGE.to_string();
    let words = Vec::from_iter(args.from(0).chain([&b"COUNT"[..], page.as_bytes()]));
    (args.len().is_multiple_of(2) && (1..SCRIPT_PAGE).contains(&count))
        .then(|| ArgsBuf::build(&words))
}

/// Executes SCAN at as many nodes as its COUNT needs.
async fn scan(
    attempt: &mut Attempt,
    (found, args): (Found, Args<'_>),
    mode: Mode<'_>,
) -> Result<Bytes, Halt> {
    let longer = mode.in_script.then(|| with_long_pages(args)).flatten();
    let mut scan = Scan::new(attempt.router.server(), longer.as_ref().map_or(args, ArgsBuf::args));
    while let Origin::Known(reply) = send(attempt, (found, scan.request()), mode, When::Now).await?
    {
        if !scan.add(reply, attempt.router.routes().table()) {
            break;
        }
    }
    Ok(scan.reply())
}

async fn send(
    attempt: &mut Attempt,
    (found, args): (Found, Args<'_>),
    mode: Mode<'_>,
    when: When,
) -> Result<Origin, Halt> {
    let epoch = attempt.router.routes().table().epoch();
    attempt.note_keys(found, args);
    attempt.lock(slots_of(found, args)).await?;
    if when == When::Now && mode.in_script {
        attempt.copy_ahead(found, args, mode.db).await?;
    }
    if epoch != attempt.router.routes().table().epoch() {
        return Err(Halt::Again);
    }
    let is_joint = match found.row.route {
        // SORT may read keys that it does not name.
        _ if matches!(found.across, Across::Sort) => true,
        Route::OneSlot | Route::Combine => attempt.router.only_node(found, args)?.is_none(),
        _ => false,
    };
    let planned = match is_joint {
        true => Err(Stop::Fail(Error::CROSS_SLOT)),
        false => attempt.router.plan(Class::Fast, found, mode.db, args),
    };
    let (parts, join) = match planned {
        Ok(Planned::Parts(parts, join)) => (parts, join),
        Ok(Planned::Here(reply)) => return Ok(Origin::Known(reply)),
        Ok(Planned::Local) => return Ok(Origin::Local),
        Err(Stop::Fail(error)) if error == Error::CROSS_SLOT => {
            if !matches!(found.across, Across::Sort) {
                Box::pin(attempt.copy_keys(found, args, mode.db)).await?;
            }
            let reply = Box::pin(across::execute(attempt, (found, args), mode)).await?;
            attempt.note_fetched(0)?;
            return Ok(Origin::Known(reply));
        }
        Err(Stop::Fail(error)) if error != Error::CLUSTER_DOWN => {
            return Ok(Origin::Known(encode_error(&error)));
        }
        Err(stop) => return Err(stop.into()),
    };
    let parts: Vec<_> = parts.into_iter().map(|part| (attempt.id_of(part.node), part)).collect();
    let mut sources = Vec::with_capacity(parts.len());
    let copied = attempt.consult((found, args), mode, when);
    let when = if copied.is_some() { When::Copied } else { when };
    for (node, mut share) in parts {
        let (request, mode) = (share.request.as_bytes(), Mode { db: share.db, ..mode });
        let (part, element) = attempt.send_part((node, found), request, mode, when).await?;
        sources.push(Source { part, element, keys: share.keys });
    }
    if let Some(reply) = copied {
        return Ok(Origin::Known(reply));
    } else if when != When::Now {
        let own = matches!(found.row.route, Route::LocalAndNodes(_));
        return Ok(Origin::Nodes { sources, join, own });
    }
    let replies: Vec<_> = attempt.replies().await?.into_iter().map(Ok).collect();
    let keys: Vec<_> = sources.into_iter().map(|source| source.keys).collect();
    Ok(Origin::Known(merged(&join, mode.proto, &keys, &replies)))
}
