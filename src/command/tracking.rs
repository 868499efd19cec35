//! CLIENT TRACKING and related commands: clients that cache what they read are notified when it changes.

use super::clients::NO_SUCH_CLIENT;
use super::options::int;
use super::row::Context;
use crate::resp::{Args, Error, Reply, parse_int};
use crate::state::{Caching, CachingMode, Client, Follower, Server, Session};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The options of CLIENT TRACKING.
#[derive(Default)]
struct Options {
    redirect: Option<Arc<Client>>,
    is_remote: bool,
    broadcast: bool,
    opt_in: bool,
    opt_out: bool,
    skips_own: bool,
    prefixes: Vec<Vec<u8>>,
}

impl Options {
    fn parse(cx: &Context<'_, '_>, args: Args<'_>) -> Result<Self, Error> {
        let (mut options, mut at) = (Options::default(), 3);
        while at < args.len() {
            let value = args.get(at + 1);
            match value {
                Some(id) if args.is(at, "REDIRECT") => {
                    if options.redirect.is_some() {
                        let text = "ERR A client can only redirect to a single other client";
                        return Err(Error::new(text));
                    }
                    let id = int(id)? as u64;
                    let own = cx.server.clients.find(id);
                    options.is_remote = own.is_none();
                    options.redirect =
                        own.or_else(|| cx.server.tracking.remote().get(&id).cloned());
                    if options.redirect.is_none() {
                        let text = "ERR The client ID you want redirect to does not exist";
                        return Err(Error::new(text));
                    }
                    at += 1;
                }
                Some(prefix) if args.is(at, "PREFIX") => {
                    options.prefixes.push(prefix.to_vec());
                    at += 1;
                }
                _ if args.is(at, "BCAST") => options.broadcast = true,
                _ if args.is(at, "OPTIN") => options.opt_in = true,
                _ if args.is(at, "OPTOUT") => options.opt_out = true,
                _ if args.is(at, "NOLOOP") => options.skips_own = true,
                _ => return Err(Error::SYNTAX),
            }
            at += 1;
        }
        Ok(options)
    }

    /// Checks that the options are compatible with each other and with the client's current tracking mode.
    fn check(&self, before: Option<&Caching>) -> Result<(), Error> {
        let known = before.and_then(|before| before.follower.prefixes.as_ref());
        let mode = before.map(|before| before.mode);
        let text = match () {
            () if !self.broadcast && !self.prefixes.is_empty() => {
                "ERR PREFIX option requires BCAST mode to be enabled"
            }
            () if before.is_some() && known.is_some() != self.broadcast => {
                "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it with a different mode."
            }
            () if self.broadcast && (self.opt_in || self.opt_out) => {
                "ERR OPTIN and OPTOUT are not compatible with BCAST"
            }
            () if self.opt_in && self.opt_out => {
                "ERR You can't specify both OPTIN mode and OPTOUT mode"
            }
            () if self.opt_in && mode == Some(CachingMode::OptOut)
                || self.opt_out && mode == Some(CachingMode::OptIn) =>
            {
                "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it with a different mode."
            }
            () => return self.check_prefixes(known),
        };
        Err(Error::new(text))
    }

    /// Checks that prefixes do not overlap. Otherwise, the client would be notified twice.
    fn check_prefixes(&self, known: Option<&BTreeSet<Vec<u8>>>) -> Result<(), Error> {
        let provided = overlap(&self.prefixes);
        for (at, prefix) in self.prefixes.iter().enumerate() {
            let existing = known.and_then(|known| overlapping(known, prefix));
            let (other, what): (_, &[u8]) = match (existing, provided) {
                (Some(other), _) => (other, b"an existing prefix"),
                (None, Some((first, second))) if first == at => {
                    (&self.prefixes[second], b"another provided prefix")
                }
                _ => continue,
            };
            let rest = b"'. Prefixes for a single client must not overlap.";
            let parts: [&[u8]; 7] =
                [b"ERR Prefix '", prefix, b"' overlaps with ", what, b" '", other, rest];
            return Err(Error::quoting(&parts));
        }
        Ok(())
    }
}

/// Returns the positions of two prefixes that overlap, if any do.
fn overlap(prefixes: &[Vec<u8>]) -> Option<(usize, usize)> {
    let mut sorted: Vec<(&Vec<u8>, usize)> = prefixes.iter().zip(0..).collect();
    sorted.sort_unstable();
    // All names between a prefix and one that starts with it start with it as well, so two neighbours overlap.
    let pairs = sorted.windows(2).filter(|pair| pair[1].0.starts_with(pair[0].0));
    pairs.map(|pair| (pair[0].1.min(pair[1].1), pair[0].1.max(pair[1].1))).min()
}

/// Returns the first of a client's prefixes that overlaps with a new one. Of the client's own, only the empty prefix
/// may overlap with others.
fn overlapping<'a>(known: &'a BTreeSet<Vec<u8>>, prefix: &Vec<u8>) -> Option<&'a Vec<u8>> {
    let before = known.range::<Vec<u8>, _>(..=prefix).next_back();
    let after = known.range::<Vec<u8>, _>(prefix..).next();
    let mut nearest = known.first().into_iter().chain(before).chain(after);
    nearest.find(|other| other.starts_with(prefix) || prefix.starts_with(other))
}

pub(super) fn tracking(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if let Some(coordinator) = cx.server.local_coordinator()
        && cx.session.is_link()
        && args.len() == 5
        && args.is(3, "REDIRECT")
    {
        // This node notifies a client of its local coordinator itself. The link only reads and writes in its name.
        let caching = |follower| {
            Box::new(Caching { follower, mode: CachingMode::All, is_given: false, links: None })
        };
        cx.session.caching = coordinator.tracking.get(int(args.at(4))? as u64).map(caching);
        reply.ok();
        return Ok(());
    }
    let options = Options::parse(cx, args)?;
    if args.is(2, "OFF") {
        cx.session.stop_tracking(cx.server);
    } else if args.is(2, "ON") {
        let before = cx.session.caching.as_deref();
        options.check(before)?;
        let known = before.and_then(|before| before.follower.prefixes.clone());
        let prefixes = options.broadcast.then(|| {
            let mut all = known.unwrap_or_default();
            if options.prefixes.is_empty() {
                all.insert(Vec::new());
            }
            all.extend(options.prefixes);
            all
        });
        let follower = Follower {
            client: cx.session.client.clone(),
            redirect: options.redirect,
            is_remote: options.is_remote,
            skips_own: options.skips_own,
            prefixes,
            takes_pushes: cx.session.is_link(),
            is_broken: AtomicBool::new(false),
            knows_nothing: cx.server.store.is_none().then(AtomicBool::default),
        };
        let mode = match () {
            () if options.opt_in => CachingMode::OptIn,
            () if options.opt_out => CachingMode::OptOut,
            () => CachingMode::All,
        };
        let follower = Arc::new(follower);
        let caching = Caching { follower, mode, is_given: false, links: None };
        cx.session.start_tracking(cx.server, caching);
        watch_link(cx.server, cx.session);
    } else {
        return Err(Error::SYNTAX);
    }
    reply.ok();
    Ok(())
}

/// Returns the id that a CLIENT TRACKING names with `REDIRECT`.
pub(crate) fn redirect_target(args: Args<'_>) -> Option<u64> {
    let mut at = 3;
    while at < args.len() && !args.is(at, "REDIRECT") {
        at += 1 + usize::from(args.is(at, "PREFIX"));
    }
    parse_int(args.get(at + 1)?)?.try_into().ok()
}

/// `LARDER INVALIDATE id [ALL | KEYS key ...]`. Replies 1 to a notification, and OK if it only had to find the client.
pub(super) fn invalidate(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if !cx.session.is_internal() {
        return Err(Error::new("ERR LARDER INVALIDATE is for the coordinators of this cluster"));
    }
    let client = cx.server.clients.find(int(args.at(2))? as u64);
    let client = client.filter(|it| cx.server.is_listed(it)).ok_or(NO_SUCH_CLIENT)?;
    if args.len() == 3 {
        reply.ok();
        return Ok(());
    }
    let keys = args.is(3, "KEYS").then(|| Vec::from_iter(args.from(4)));
    client.push_invalidation(keys.as_deref(), false, true);
    reply.int(1);
    Ok(())
}

/// On a coordinator's link, has the kernel close the connection if invalidations do not arrive (`state/leases.rs`).
pub(crate) fn watch_link(server: &Server, session: &Session) {
    if let Some(gate) = session.gate().filter(|_| session.caching.is_some())
        && let Some(limit) = server.coordinators.note_tracking(&gate)
        && let Some(socket) = session.client.loan.lock().socket()
        && let Err(error) = socket.set_unconfirmed_max(limit)
    {
        tracing::debug!(%error, "cannot set a timeout for invalidations");
    }
}

pub(super) fn caching(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let Some(caching) = &mut cx.session.caching else {
        return Err(Error::new(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        ));
    };
    let (mode, text) = match args {
        _ if args.is(2, "YES") => (
            CachingMode::OptIn,
            "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
        ),
        _ if args.is(2, "NO") => (
            CachingMode::OptOut,
            "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
        ),
        _ => return Err(Error::SYNTAX),
    };
    if caching.mode != mode {
        return Err(Error::new(text));
    }
    caching.is_given = true;
    reply.ok();
    Ok(())
}

/// Returns the id of the client that gets the notifications instead of this one: 0 if there is none, -1 if tracking is
/// off.
fn redirect(cx: &Context<'_, '_>) -> i64 {
    cx.session
        .caching
        .as_ref()
        .map_or(-1, |caching| caching.follower.redirect.as_ref().map_or(0, |other| other.id as i64))
}

pub(super) fn getredir(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.int(redirect(cx));
    Ok(())
}

pub(super) fn trackinginfo(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let mut flags = Vec::new();
    let mut prefixes = Vec::new();
    match &cx.session.caching {
        None => flags.push("off"),
        Some(caching) => {
            let Follower { prefixes: own, skips_own, is_broken, .. } = &*caching.follower;
            flags.push("on");
            flags.extend(own.is_some().then_some("bcast"));
            let given = |word| caching.is_given.then_some(word);
            match caching.mode {
                CachingMode::All => {}
                CachingMode::OptIn => {
                    flags.extend(["optin"].into_iter().chain(given("caching-yes")))
                }
                CachingMode::OptOut => {
                    flags.extend(["optout"].into_iter().chain(given("caching-no")))
                }
            }
            flags.extend(skips_own.then_some("noloop"));
            flags.extend(is_broken.load(Relaxed).then_some("broken_redirect"));
            prefixes.extend(own.iter().flatten());
        }
    }
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
    reply.bulk(b"redirect");
    reply.int(redirect(cx));
    reply.bulk(b"prefixes");
    reply.array(prefixes.len());
    prefixes.iter().for_each(|prefix| reply.bulk(prefix));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORDS: [&str; 8] = ["", "a", "ab", "abc", "ac", "b", "ba", "c"];

    fn do_overlap(one: &[u8], other: &[u8]) -> bool {
        one.starts_with(other) || other.starts_with(one)
    }

    #[test]
    fn overlapping_prefixes_are_found_wherever_they_are() {
        for number in 0..WORDS.len().pow(4) {
            let word = |digit| WORDS[number / WORDS.len().pow(digit) % WORDS.len()];
            let all: Vec<Vec<u8>> = (0..4).map(|digit| word(digit).into()).collect();
            let pairs = (0..4).flat_map(|first| (first + 1..4).map(move |second| (first, second)));
            let expected: Vec<_> =
                pairs.filter(|&(first, second)| do_overlap(&all[first], &all[second])).collect();
            match overlap(&all) {
                Some(found) => assert!(expected.contains(&found), "{all:?}: {found:?}"),
                None => assert!(expected.is_empty(), "{all:?}: {expected:?}"),
            }
        }
    }

    #[test]
    fn new_prefixes_are_compared_with_those_of_the_client() {
        for known in [&[][..], &[""], &["ab"], &["ab", "ac", "b"], &["", "ab", "ac", "b"]] {
            let known: BTreeSet<Vec<u8>> = known.iter().map(|&word| word.into()).collect();
            for word in WORDS {
                let expected = known.iter().find(|other| do_overlap(other, word.as_bytes()));
                assert_eq!(overlapping(&known, &word.into()), expected, "{known:?} and {word}");
            }
        }
    }
}
