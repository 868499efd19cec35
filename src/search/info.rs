//! The reply to FT.INFO. Libraries read it by position, so its order is that of Redis. The first 24 entries are those of
//! RediSearch 2.4, which node-redis 4 expects. Entries about structures that Larder lacks are 0.

use super::answer::Answer;
use super::schema::{FLAGS, Field, FieldKind, Schema};
use super::source::KEY_TYPES;
use super::text::default_stop_words;
use super::vector::{ELEMENTS, METRICS};
use super::words::name_of;
use crate::resp::{Proto, Reply};

const UNKNOWN_SIZES: [&str; 14] = [
    "max_doc_id",
    "num_terms",
    "num_records",
    "inverted_sz_mb",
    "vector_index_sz_mb",
    "total_inverted_index_blocks",
    "offset_vectors_sz_mb",
    "doc_table_size_mb",
    "sortable_values_size_mb",
    "key_table_size_mb",
    "records_per_doc_avg",
    "bytes_per_record_avg",
    "offsets_per_term_avg",
    "offset_bits_per_record_avg",
];
const GARBAGE_COLLECTION: [&str; 7] = [
    "bytes_collected",
    "total_ms_run",
    "total_cycles",
    "average_cycle_time_ms",
    "last_run_time_ms",
    "gc_numeric_trees_missed",
    "gc_blocks_denied",
];
const CURSORS: [&str; 4] = ["global_idle", "global_total", "index_capacity", "index_total"];

fn zeros<'a>(names: &[&'static str]) -> impl Iterator<Item = (&'static str, Item<'a>)> {
    names.iter().map(|name| (*name, Item::Count(0)))
}

enum Item<'a> {
    Text(&'a [u8]),
    Count(u64),
    Number(f64),
    List(Vec<Item<'a>>),
    Map(Vec<(&'static str, Item<'a>)>),
}

fn text(text: &(impl AsRef<[u8]> + ?Sized)) -> Item<'_> {
    Item::Text(text.as_ref())
}

impl Item<'_> {
    fn write(&self, reply: &mut Reply<'_>) {
        match self {
            Item::Text(text) => reply.bulk(text),
            Item::Count(count) => reply.int(*count as i64),
            Item::Number(number) => reply.double(*number),
            Item::List(items) => {
                reply.array(items.len());
                items.iter().for_each(|item| item.write(reply));
            }
            Item::Map(pairs) => {
                reply.map(pairs.len());
                for (name, item) in pairs {
                    reply.simple(name);
                    item.write(reply);
                }
            }
        }
    }
}

pub(crate) fn write_info(name: &[u8], schema: &Schema, answer: &Answer, reply: &mut Reply<'_>) {
    let definition = vec![
        ("key_type", text(name_of(schema.key_type, &KEY_TYPES))),
        ("prefixes", Item::List(schema.prefixes.iter().map(text).collect())),
        ("default_score", Item::Number(schema.score)),
    ];
    let failure = answer.failure.as_ref();
    let errors = vec![
        ("indexing failures", Item::Count(answer.failures)),
        ("last indexing error", failure.map_or(text("N/A"), |it| text(&it.reason))),
        ("last indexing error key", failure.map_or(text("N/A"), |it| text(&it.key))),
        (
            "background indexing status",
            text(if answer.lacks_memory { "waits for memory" } else { "OK" }),
        ),
    ];
    let mut all = vec![
        ("index_name", text(name)),
        ("index_options", Item::List(Vec::new())),
        ("index_definition", Item::Map(definition)),
        (
            "attributes",
            Item::List(schema.fields.iter().map(|it| attribute(it, reply.proto)).collect()),
        ),
        ("num_docs", Item::Count(answer.matches)),
    ];
    all.extend(zeros(&UNKNOWN_SIZES));
    all.extend([
        ("hash_indexing_failures", Item::Count(answer.failures)),
        ("indexing", Item::Count(answer.check_built().is_err().into())),
        ("percent_indexed", Item::Number(answer.built)),
        ("gc_stats", Item::Map(zeros(&GARBAGE_COLLECTION).collect())),
        ("cursor_stats", Item::Map(zeros(&CURSORS).collect())),
    ]);
    if schema.stop_words != default_stop_words() {
        all.push(("stopwords_list", Item::List(schema.stop_words.iter().map(text).collect())));
    }
    all.extend([
        ("total_index_memory_sz_mb", Item::Number(answer.index_bytes as f64 / f64::from(1 << 20))),
        ("Index Errors", Item::Map(errors)),
    ]);
    if schema.fields.iter().any(|it| matches!(it.kind, FieldKind::Vector { .. })) {
        all.push((
            "vector_search",
            text("exact scan, also for HNSW; suits up to a million vectors on each machine"),
        ));
    }
    Item::Map(all).write(reply);
}

fn attribute(field: &Field, proto: Proto) -> Item<'_> {
    let mut pairs = vec![
        ("identifier", text(&field.identifier.text)),
        ("attribute", text(&field.name)),
        ("type", text(field.kind.name())),
    ];
    match &field.kind {
        FieldKind::Text { weight } => pairs.push(("WEIGHT", Item::Number(*weight))),
        FieldKind::Tag { separator } => pairs.push(("SEPARATOR", text(separator.as_slice()))),
        FieldKind::Numeric | FieldKind::Geo => {}
        FieldKind::Vector { space, graph } => {
            pairs.extend([
                ("algorithm", text(if graph.is_some() { "HNSW" } else { "FLAT" })),
                ("data_type", text(name_of(space.element, &ELEMENTS))),
                ("dim", Item::Count(space.dimensions as u64)),
                ("distance_metric", text(name_of(space.metric, &METRICS))),
            ]);
            let declared =
                graph.iter().flat_map(|it| [("M", it.m), ("ef_construction", it.ef_construction)]);
            pairs.extend(declared.map(|(name, value)| (name, Item::Count(value as u64))));
        }
    }
    let flags = FLAGS.iter().filter(|(_, flag)| field.has(*flag)).map(|(name, _)| text(*name));
    if proto == Proto::Resp2 {
        return Item::List(
            pairs.into_iter().flat_map(|(name, item)| [text(name), item]).chain(flags).collect(),
        );
    }
    pairs.push(("flags", Item::List(flags.collect())));
    Item::Map(pairs)
}
