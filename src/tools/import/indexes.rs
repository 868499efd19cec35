//! Creates the search indexes of a source at the target, which builds them from the keys.
//!
//! The format of indexes in RDB files changes with each version of Redis, so they are read from FT.INFO instead.

use super::target::Target;
use super::wire::{Wire, items, text};
use crate::client::outcome::remark;
use crate::client::reply::Reply;
use crate::resp::Args;
use anyhow::{Result, bail, ensure};

/// Returns whether a command of a replication stream or an append-only file creates an index.
pub(super) fn is_creation(args: Args<'_>) -> bool {
    args.len() > 1 && (args.is(0, "FT._CREATEIFNX") || args.is(0, "FT.CREATE"))
}

/// Returns whether such a command drops one.
pub(super) fn is_drop(args: Args<'_>) -> bool {
    args.len() > 1 && (args.is(0, "FT._DROPINDEXIFX") || args.is(0, "FT.DROPINDEX"))
}

/// Creates an index. `arguments` are those of FT.CREATE after the name.
pub(super) fn create(
    target: &mut Target,
    name: &[u8],
    arguments: &[impl AsRef<[u8]>],
) -> Result<()> {
    let words: Vec<_> =
        [b"FT.CREATE", name].into_iter().chain(arguments.iter().map(AsRef::as_ref)).collect();
    let (reply, index) = (ask(target, &words)?, format!("the index \"{}\"", name.escape_ascii()));
    match text(&reply) {
        _ if !reply.is_error() => remark(&format!("Created {index}.")),
        error if error.contains("already exists") => {
            remark(&format!("The target has {index} already, and keeps it."))
        }
        error if error.contains("support") => {
            target.skipped.add(&index, &format!("a definition with this error: {error}"))?
        }
        error if error.contains("search needs") => {
            remark(&format!("The target has no search, so {index} is left out."))
        }
        error => bail!("cannot create {index}: {error}"),
    }
    Ok(())
}

/// Applies a command for which [`is_drop`] holds.
pub(super) fn remove(target: &mut Target, args: Args<'_>) -> Result<()> {
    let name = args.at(1).escape_ascii();
    // Not every source passes these deletions on, and only the importer may write to the target.
    while args.is(2, "DD") {
        let page =
            ask(target, &[b"FT.SEARCH", args.at(1), b"*", b"NOCONTENT", b"LIMIT", b"0", b"10000"])?;
        ensure!(
            !page.is_error(),
            "cannot delete the keys of the index \"{name}\": {}",
            text(&page)
        );
        let [_, keys @ ..] = items(&page) else { break };
        if keys.is_empty() {
            break;
        }
        keys.iter()
            .filter_map(Reply::text)
            .try_for_each(|key| target.apply(Some("unlink"), (0, key), &[b"UNLINK", key]))?;
    }
    let reply = ask(target, &[b"FT.DROPINDEX", args.at(1)])?;
    let error = text(&reply);
    let is_gone =
        !reply.is_error() || error.contains("not found") || error.contains("search needs");
    ensure!(is_gone, "cannot drop the index \"{name}\": {error}");
    Ok(())
}

fn ask(target: &mut Target, words: &[&[u8]]) -> Result<Reply> {
    target.select(0)?;
    target.ask(words)
}

/// Creates all indexes of a running source.
pub(super) fn copy(source: &mut Wire, target: &mut Target) -> Result<()> {
    let names = source.ask("FT._LIST")?;
    if text(&names).starts_with("NOPERM") {
        remark("Search indexes are not copied: the source's user needs +ft._list +ft.info.");
    }
    for name in items(&names).iter().filter_map(Reply::text) {
        source.queue(&[b"FT.INFO", name]);
        let info = source.receive()?;
        ensure!(
            !info.is_error(),
            "cannot read the index \"{}\": {}",
            name.escape_ascii(),
            text(&info)
        );
        create(target, name, &definition(items(&info)))?;
    }
    Ok(())
}

fn word(reply: &Reply) -> String {
    if let Reply::Integer(number) = reply { number.to_string() } else { text(reply) }
}

fn counted(option: &str, words: Vec<String>) -> Vec<String> {
    [vec![option.to_owned(), words.len().to_string()], words].concat()
}

/// Returns the arguments of FT.CREATE for the pairs of FT.INFO. Options that Larder lacks are passed on, to be refused.
fn definition(info: &[Reply]) -> Vec<String> {
    let (mut options, mut schema) = (Vec::new(), Vec::new());
    for [name, value] in info.as_chunks().0 {
        let words = || items(value).iter().map(word).collect::<Vec<_>>();
        match text(name).as_str() {
            "index_definition" => options.extend(definition(items(value))),
            "index_options" => options.extend(words()),
            "prefixes" => options.extend(counted("PREFIX", words())),
            "stopwords_list" => options.extend(counted("STOPWORDS", words())),
            "key_type" => options.extend(["ON".to_owned(), word(value)]),
            name @ ("default_score" | "default_language" | "filter" | "language_field"
            | "score_field" | "payload_field") => {
                options.extend([name.trim_start_matches("default_").to_owned(), word(value)]);
            }
            "attributes" => schema.extend(
                ["SCHEMA".to_owned()].into_iter().chain(items(value).iter().flat_map(field)),
            ),
            _ => {}
        }
    }
    [options, schema].concat()
}

fn field(attribute: &Reply) -> Vec<String> {
    let (mut words, mut vector, mut flags) = (Vec::new(), Vec::new(), Vec::new());
    let (mut rest, mut algorithm) = (items(attribute).iter().map(word), None);
    while let Some(name) = rest.next() {
        let mut value = || rest.next().unwrap_or_default();
        match name.as_str() {
            "identifier" | "type" => words.push(value()),
            "attribute" => words.extend(["AS".to_owned(), value()]),
            // The tags of a document have no separator by default.
            "SEPARATOR" => words.extend(
                Some(value())
                    .filter(|it| !it.is_empty())
                    .map(|it| [name, it])
                    .into_iter()
                    .flatten(),
            ),
            "algorithm" => algorithm = Some(value()),
            "data_type" => vector.extend(["TYPE".to_owned(), value()]),
            "dim" | "distance_metric" | "M" | "ef_construction" | "ef_runtime" => {
                vector.extend([name, value()])
            }
            _ => flags.push(name),
        }
    }
    [words, algorithm.map(|it| counted(&it, vector)).unwrap_or_default(), flags].concat()
}
