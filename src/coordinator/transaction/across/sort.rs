//! SORT. The node of the key selects the elements, unless BY needs other keys. GET reads keys only for those selected.

use super::job::{self, texts};
use super::nodes::{BATCH, Nodes};
use crate::collections::Kind;
use crate::command::{Found, sort_lookup};
use crate::coordinator::transaction::attempt::Halt;
use crate::resp::{Args, ArgsBuf};
use crate::state::transactions::ledger::Slots;
use bytes::Bytes;

/// Options with their arguments.
type Words<'a> = Vec<&'a [u8]>;

const UNSORTED: [&[u8]; 2] = [b"BY", b"nosort"];

/// Valid options, by the step that needs them.
#[derive(Default)]
struct Options<'a> {
    /// ASC, DESC, ALPHA and LIMIT.
    order: Words<'a>,
    /// GET and STORE.
    output: Words<'a>,
    by: Words<'a>,
    get: Words<'a>,
}

impl<'a> Options<'a> {
    fn of(args: Args<'a>) -> Self {
        let (mut options, mut words) = (Options::default(), args.from(2));
        while let Some(word) = words.next() {
            match &word.to_ascii_uppercase()[..] {
                b"BY" => options.by.extend(words.next()),
                name @ (b"GET" | b"STORE") => {
                    let value = words.next().unwrap_or_default();
                    options.output.extend([word, value]);
                    options.get.extend((name == b"GET").then_some(value));
                }
                b"LIMIT" => options.order.extend([word].into_iter().chain(words.by_ref().take(2))),
                _ => options.order.push(word),
            }
        }
        options
    }
}

pub(super) async fn sort(
    nodes: &mut Nodes<'_>,
    (found, args): (Found, Args<'_>),
) -> Result<Bytes, Halt> {
    let checked = job::without_keys(nodes.proto, args);
    if checked.starts_with(b"-") {
        return Ok(checked);
    }
    let (key, Options { order, output, by, get }) = (args.at(1), Options::of(args));
    let is_unsorted = by.iter().any(|pattern| !pattern.contains(&b'*'));
    let stores = found.row.keys.positions(args).count() > 1;
    // The order of a set must not show in what is stored, or in a script.
    let needs_order = is_unsorted
        && (stores || nodes.in_script)
        && nodes.fetch_one((key, "TYPE", None), 0).await?.is_some_and(|key| key.is(Kind::Set));
    // Even on the same node, drafts are visible only to commands that name their keys.
    let has_patterns = by.iter().chain(&get).any(|pattern| pattern.contains(&b'*'));
    if !has_patterns && !needs_order && nodes.attempt.router.only_node(found, args)?.is_some() {
        return nodes.call(args).await;
    }
    let request = |name: &[u8], first: &[&[u8]], rest: &[&[u8]]| {
        ArgsBuf::build(&[&[name, key][..], first, rest].concat())
    };
    let weights = by.last().copied().filter(|_| !is_unsorted);
    let selection = match weights {
        Some(_) => request(b"SORT_RO", &UNSORTED, &[]),
        None if needs_order => request(b"SORT_RO", &[b"ALPHA"], &order),
        None if is_unsorted => request(b"SORT_RO", &UNSORTED, &order),
        None => request(b"SORT_RO", &[], &order),
    };
    let mut elements = nodes.call(selection.args()).await?;
    nodes.count(elements.len() as u64)?;
    if let Some(pattern) = weights.filter(|_| !elements.starts_with(b"-")) {
        let values = values(nodes, key, &elements, &[pattern]).await?;
        let sorting = request(args.at(0), &[b"BY", pattern], &order);
        elements = job::execute(nodes, (found, sorting.args()), values).await?;
    }
    if output.is_empty() || elements.starts_with(b"-") {
        return Ok(elements);
    }
    let values = values(nodes, key, &elements, &get).await?;
    job::execute(nodes, (found, request(args.at(0), &UNSORTED, &output).args()), values).await
}

/// Returns the commands that make a list of the elements in a reply, and set what the patterns read for them.
async fn values(
    nodes: &mut Nodes<'_>,
    key: &[u8],
    elements: &[u8],
    patterns: &[&[u8]],
) -> Result<Vec<ArgsBuf>, Halt> {
    let (elements, mut values) = (texts(elements).collect::<Vec<_>>(), Vec::new());
    if elements.len() > BATCH && patterns.iter().any(|pattern| pattern.contains(&b'*')) {
        // Otherwise each batch might end in a conflict.
        nodes.attempt.lock(Slots::All).await?;
    }
    for batch in elements.chunks(BATCH) {
        values.push(ArgsBuf::build(&[&[&b"RPUSH"[..], key][..], batch].concat()));
        for pattern in patterns {
            let mut names = Vec::new();
            for (name, field) in batch.iter().filter_map(|element| sort_lookup(pattern, element)) {
                nodes.count((name.len() + field.map_or(0, <[u8]>::len)) as u64)?;
                names.push((name, field));
            }
            let wanted = names
                .iter()
                .map(|(name, field)| (&name[..], field.map_or("STRING", |_| "FIELD"), *field));
            let contents = nodes.gather(&wanted.collect::<Vec<_>>()).await?;
            for ((name, field), content) in names.iter().zip(contents) {
                values.extend(content.map(|content| match field {
                    Some(field) => ArgsBuf::build(&[b"HSET", name, field, &content]),
                    None => ArgsBuf::build(&[b"SET", name, &content]),
                }));
            }
        }
    }
    Ok(values)
}
