//! Creates the search indexes of a source at the target, which builds them from the keys.
//!
//! The format of indexes in RDB files changes with each version of Redis, so they are read from FT.INFO instead.

use super::target::Target;
use super::wire::{Wire, items, text};
use crate::client::outcome::remark;
use crate::client::reply::Reply;
use crate::resp::Args;
use anyhow::{Result, bail, ensure};

/// The default of Valkey, which is about what Larder splits text at.
const VALKEY_PUNCTUATION: &str = ",.<>{}[]\"':;!@#$%^&*()-+=~/\\|?";

/// What a command of a replication stream or an append-only file does to indexes.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Change {
    Create,
    Drop,
    DropWithKeys,
    /// It adds fields to the index that it names.
    Alter,
    /// It has a definition in a format of the source.
    Opaque,
    /// It adds this, which Larder lacks.
    Unsupported(&'static str),
    /// No query that Larder supports depends on it.
    Irrelevant,
}

impl Change {
    pub(super) fn of(args: Args<'_>) -> Option<Self> {
        let name =
            args.get(0).filter(|name| name.len() < 32 && args.len() > 1)?.to_ascii_uppercase();
        // Redis 8 propagates the internal commands of its shards, which begin with an underscore.
        let name = name.strip_prefix(b"_").unwrap_or(&name).strip_prefix(b"FT.")?;
        Some(match name {
            b"CREATE" | b"_CREATEIFNX" => Change::Create,
            b"DROPINDEX" | b"_DROPINDEXIFX" if args.is(2, "DD") => Change::DropWithKeys,
            b"DROP" | b"_DROPIFX" if args.len() == 2 => Change::DropWithKeys,
            b"DROPINDEX" | b"_DROPINDEXIFX" | b"DROP" | b"_DROPIFX" => Change::Drop,
            b"ALTER" | b"_ALTERIFNX" => Change::Alter,
            b"_RESTOREIFNX" | b"INTERNAL_UPDATE" => Change::Opaque,
            b"ALIASADD" | b"_ALIASADDIFNX" | b"ALIASUPDATE" => Change::Unsupported("an alias"),
            b"SYNUPDATE" => Change::Unsupported("synonyms"),
            b"ALIASDEL" | b"_ALIASDELIFX" | b"DICTADD" | b"DICTDEL" => Change::Irrelevant,
            _ => return None,
        })
    }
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

/// Deletes the keys of an index. Not every source passes these deletions on, and only the importer may write to the target.
pub(super) fn delete_keys(
    target: &mut Target,
    index: &[u8],
    mut deleted: impl FnMut(&[u8]),
) -> Result<()> {
    loop {
        let page =
            ask(target, &[b"FT.SEARCH", index, b"*", b"NOCONTENT", b"LIMIT", b"0", b"10000"])?;
        ensure!(
            !page.is_error(),
            "cannot delete the keys of the index \"{}\": {}",
            index.escape_ascii(),
            text(&page)
        );
        let [_, keys @ ..] = items(&page) else { return Ok(()) };
        if keys.is_empty() {
            return Ok(());
        }
        keys.iter()
            .filter_map(Reply::text)
            .inspect(|key| deleted(key))
            .try_for_each(|key| target.apply(None, (0, key), &[b"UNLINK", key]))?;
    }
}

/// Drops an index, if the target has it.
pub(super) fn remove(target: &mut Target, index: &[u8]) -> Result<()> {
    let reply = ask(target, &[b"FT.DROPINDEX", index])?;
    let error = text(&reply);
    let is_gone =
        !reply.is_error() || error.contains("not found") || error.contains("search needs");
    ensure!(is_gone, "cannot drop the index \"{}\": {error}", index.escape_ascii());
    Ok(())
}

fn ask(target: &mut Target, words: &[&[u8]]) -> Result<Reply> {
    target.select(0)?;
    target.ask(words)
}

/// An index of a running source.
pub(super) struct Definition {
    pub(super) name: Vec<u8>,
    /// Those of FT.CREATE after the name.
    pub(super) arguments: Vec<String>,
}

/// Reads all indexes of a running source.
pub(super) fn read(source: &mut Wire) -> Result<Vec<Definition>> {
    let (names, mut all) = (source.ask("FT._LIST")?, Vec::new());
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
        all.push(Definition { name: name.to_vec(), arguments: definition(items(&info)) });
    }
    Ok(all)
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
            "stopwords_list" | "stop_words" => options.extend(counted("STOPWORDS", words())),
            "key_type" => options.extend(["ON".to_owned(), word(value)]),
            "punctuation" if text(value) != VALKEY_PUNCTUATION => {
                options.extend(["PUNCTUATION".to_owned(), text(value)]);
            }
            // Valkey lists this option even if it is not set.
            "score_field" if text(value).is_empty() => {}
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

/// Returns the words of a reply, with those of nested arrays. Valkey has the parameters of a vector in such arrays.
fn flattened(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Array(items) => items.iter().flat_map(flattened).collect(),
        _ => vec![word(reply)],
    }
}

fn field(attribute: &Reply) -> Vec<String> {
    let (mut words, mut vector, mut flags) = (Vec::new(), Vec::new(), Vec::new());
    let (mut rest, mut algorithm) = (flattened(attribute).into_iter().peekable(), None);
    while let Some(name) = rest.next() {
        match name.as_str() {
            "identifier" | "type" => words.extend(rest.next()),
            "attribute" => words.extend(["AS".to_owned()].into_iter().chain(rest.next())),
            // The tags of a document have no separator by default.
            "SEPARATOR" | "WEIGHT" => {
                let value = rest.next().filter(|it| !it.is_empty());
                words.extend(value.into_iter().flat_map(|value| [name.clone(), value]));
            }
            "algorithm" => {
                rest.next_if_eq("name");
                algorithm = rest.next();
            }
            "data_type" => vector.extend(["TYPE".to_owned()].into_iter().chain(rest.next())),
            "dim" | "dimensions" => {
                vector.extend(["DIM".to_owned()].into_iter().chain(rest.next()))
            }
            "distance_metric" | "M" | "m" | "ef_construction" | "ef_runtime" => {
                vector.extend([name].into_iter().chain(rest.next()));
            }
            // The remaining words are those of Valkey, which also lists statistics, and flags that are off.
            "index" => {}
            "size" | "capacity" | "block_size" | "user_indexed_memory" => _ = rest.next(),
            _ if rest.next_if(|it| it == "0" || it == "1").is_some_and(|it| it == "0") => {}
            _ => flags.push(name.replace('_', "")),
        }
    }
    [words, algorithm.map(|it| counted(&it, vector)).unwrap_or_default(), flags].concat()
}
