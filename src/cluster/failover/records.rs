//! Completion records, by which each request runs exactly once although its node dies. No I/O and no clock.
//!
//! When a link breaks, its coordinator cannot tell which of the unanswered requests have run. So both ends number the
//! requests of the link, and the node keeps the reply to each request that may write: its *completion record*. The
//! records travel to the standby with the writes. After a failure, the coordinator asks for a *report* of the records. It
//! gives recorded replies to their clients, and sends the other requests again. `records/simulation.rs` removes each of
//! these rules:
//!
//! 1. *atomic*: a record is in the same round of the stream as the writes of its request.
//! 2. *fill*: a new standby gets the records that exist.
//! 3. *confirm*: a record is dropped only when the coordinator has confirmed its reply.
//! 4. *close*: before a node reports, it closes the link for good, so that no delayed request runs afterwards.
//! 5. *lease*, *hold*: a report is a reply. It needs the lease, and waits for the standby.
//! 6. *known*: a node that has no records of a link says so, and the writes of that link fail. That is the case if the
//!    keys come from a file or from a standby that was behind.
//! 7. *order*: a request is not sent again if a later write of its client has run on one of its slots.
//! 8. *first*: requests are sent again ahead of newer ones.

#[cfg(test)]
mod simulation;

use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The longest reply that a record has. The record of a longer one says only that its request has run.
pub(crate) const REPLY_BYTES_MAX: usize = 1 << 20;
/// Further records of a link have no replies while its records take this many bytes.
const LINK_BYTES_MAX: usize = 16 << 20;
/// Memory beyond this is freed after a burst.
const KEPT_BYTES: usize = 16 << 10;

/// The records of a link, in order. Each is the number of its request in 8 bytes, the length of its reply in 4, and the
/// reply. Numbers are little-endian.
#[derive(Clone, Default)]
pub(crate) struct Records(Vec<u8>);

struct Record<'a> {
    number: u64,
    reply: &'a [u8],
}

impl<'a> Record<'a> {
    /// Takes the first record off these bytes.
    fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (number, rest) = bytes.split_first_chunk()?;
        let (len, rest) = rest.split_first_chunk()?;
        let (reply, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        *bytes = rest;
        Some(Record { number: u64::from_le_bytes(*number), reply })
    }
}

impl Records {
    /// Adds a record. An empty reply stands for one that cannot be repeated.
    #[inline]
    pub(crate) fn add(&mut self, number: u64, reply: &[u8]) {
        let reply = if self.0.len() < LINK_BYTES_MAX { reply } else { &[] };
        self.0.extend_from_slice(&number.to_le_bytes());
        self.0.extend_from_slice(&(reply.len() as u32).to_le_bytes());
        self.0.extend_from_slice(reply);
    }

    /// Adds encoded records.
    pub(crate) fn extend(&mut self, encoded: &[u8]) {
        self.0.extend_from_slice(encoded);
    }

    pub(crate) fn encoded(&self) -> &[u8] {
        &self.0
    }

    /// Drops the records up to a number. Returns how many bytes they took.
    pub(crate) fn confirm(&mut self, number: u64) -> usize {
        let (mut rest, mut dropped) = (&self.0[..], 0);
        while Record::take(&mut rest).is_some_and(|record| record.number <= number) {
            dropped = self.0.len() - rest.len();
        }
        if dropped > 0 {
            self.0.drain(..dropped);
            self.0.shrink_to(KEPT_BYTES.max(2 * self.0.len()));
        }
        dropped
    }

    /// Returns the same records without their replies.
    pub(crate) fn without_replies(&self) -> Records {
        let (mut rest, mut bare) = (&self.0[..], Records::default());
        while let Some(record) = Record::take(&mut rest) {
            bare.add(record.number, &[]);
        }
        bare
    }
}

/// A request that was sent, but not answered.
#[derive(Default)]
pub(crate) struct Unanswered {
    /// `None` if it was sent before the link was registered.
    pub(crate) number: Option<u64>,
    pub(crate) client: u64,
    pub(crate) may_write: bool,
    /// `None` if it must keep its order with all requests of its client.
    pub(crate) slots: Option<Vec<u16>>,
}

/// What a coordinator does with such a request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Remedy<'a> {
    Answer(&'a [u8]),
    SendAgain,
    /// The client is told that the request may or may not have run.
    Fail,
}

/// The slots of a client's writes that have run, or may have.
#[derive(Default)]
struct Written {
    slots: BTreeSet<u16>,
    is_anywhere: bool,
}

/// Returns the remedy for each request of a link. `report` has the encoded records, if the node knows the link.
pub(crate) fn remedies<'a>(requests: &[Unanswered], report: Option<&'a [u8]>) -> Vec<Remedy<'a>> {
    let mut rest = report.unwrap_or_default();
    let records = std::iter::from_fn(|| Record::take(&mut rest));
    let replies: BTreeMap<_, _> = records.map(|it| (it.number, it.reply)).collect();
    let is_complete = report.is_some() && rest.is_empty();
    let mut later: HashMap<u64, Written> = HashMap::new();
    let mut remedies = vec![Remedy::Fail; requests.len()];
    for (request, remedy) in requests.iter().zip(&mut remedies).rev() {
        let number = request.number.filter(|_| is_complete);
        let reply = number.and_then(|number| replies.get(&number).copied());
        if reply.is_some() || request.may_write && number.is_none() {
            let written = later.entry(request.client).or_default();
            written.is_anywhere |= request.slots.is_none();
            written.slots.extend(request.slots.iter().flatten());
            *remedy = reply.filter(|it| !it.is_empty()).map_or(Remedy::Fail, Remedy::Answer);
        } else if !later.get(&request.client).is_some_and(|written| {
            let meets = |slots: &Vec<u16>| slots.iter().any(|it| written.slots.contains(it));
            written.is_anywhere || request.slots.as_ref().is_none_or(meets)
        }) {
            *remedy = Remedy::SendAgain;
        }
    }
    remedies
}
