//! The arguments of FT.SEARCH and FT.AGGREGATE. The coordinator and each node parse them alike.

use super::aggregate::{Pipeline, Share, unknown_property};
use super::column::{Column, Origin};
use super::query::{self, Filter, Query, Settings};
use super::rows::Row;
use super::schema::{FieldKind, Flag, Schema};
use super::source::{Identifier, KeyType};
use super::words::{Words, invalid, shown, unsupported};
use crate::resp::{Args, Error};
use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::time::Duration;

pub(crate) const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// The end of the last page, and the largest K.
const RESULTS_MAX: usize = 1_000_000;
/// The limits of a request, which keep the time short for which a worker parses it.
const ARGUMENTS_MAX: usize = 4096;
const BYTES_MAX: usize = 2 << 20;
const SCORER: &str = "BM25STD";

pub(super) struct Order {
    pub(super) by: Origin,
    pub(super) is_descending: bool,
}

pub(crate) struct Request {
    pub(super) query: Query,
    pub(super) order: Order,
    pub(super) page: Range<usize>,
    pub(super) columns: Vec<Column>,
    /// Rows also have all fields of their hash.
    pub(super) has_whole_hashes: bool,
    /// A path returns all of its matches.
    pub(super) has_all_matches: bool,
    /// What the reply to FT.SEARCH has beside the keys.
    pub(super) has_content: bool,
    pub(super) has_scores: bool,
    /// Set for FT.AGGREGATE.
    pub(super) pipeline: Option<Pipeline>,
    pub(crate) timeout: Duration,
}

/// An item of RETURN or LOAD.
#[derive(Clone, Copy)]
struct Listed<'a> {
    name: &'a str,
    alias: &'a str,
}

/// The options as they are given. They can be resolved only with the query, which needs some of them itself.
struct Options<'a> {
    settings: Settings<'a>,
    pipeline: Option<Pipeline>,
    /// Those of FILTER and GEOFILTER.
    filters: Vec<Filter>,
    listed: Vec<Listed<'a>>,
    has_all_fields: bool,
    has_content: bool,
    has_scores: bool,
    scorer: &'a str,
    /// SLOP or INORDER is given.
    needs_positions: bool,
    sort_by: Option<&'a str>,
    is_descending: bool,
    page: Range<usize>,
    timeout: Duration,
}

impl Request {
    /// Parses a request that has at least the names of the command and the index, and a query.
    pub(crate) fn parse(args: Args<'_>, schema: &Schema) -> Result<Self, Error> {
        if !(3..=ARGUMENTS_MAX).contains(&args.len()) || args.payload_len() > BYTES_MAX {
            return Err(invalid(format_args!(
                "a search may have {ARGUMENTS_MAX} arguments and {} MiB",
                BYTES_MAX >> 20
            )));
        }
        let arguments: Vec<_> = args.from(3).collect();
        let mut options =
            Options::parse(&mut Words(&arguments), schema, args.is(0, "FT.AGGREGATE"))?;
        let mut query = query::parse(args.at(2), schema, &options.settings)?;
        if !options.filters.is_empty() {
            options.filters.push(query.filter);
            query.filter = Filter::And(std::mem::take(&mut options.filters));
        }
        if options.needs_positions && query.words.len() > 1 {
            return Err(unsupported("SLOP and INORDER, only exact phrases in quotes"));
        }
        if options.page.end.max(query.nearest.unwrap_or(0)) > RESULTS_MAX {
            return Err(invalid(format_args!(
                "LIMIT or KNN exceeds the maximum of {RESULTS_MAX} results"
            )));
        }
        let order = match options.sort_by {
            Some(name) => {
                let by =
                    Origin::named(name, schema, &query).ok_or_else(|| unknown_property(name))?;
                Order { by, is_descending: options.is_descending }
            }
            None if query.nearest.is_some() => {
                Order { by: Origin::Distance(query.vectors.len() - 1), is_descending: false }
            }
            None => Order { by: Origin::Score, is_descending: true },
        };
        let request = Request {
            columns: if options.has_content {
                options.columns(schema, &query)?
            } else {
                Vec::new()
            },
            query,
            order,
            page: if options.pipeline.is_some() { 0..usize::MAX } else { options.page },
            has_whole_hashes: options.has_content && options.has_all_fields,
            has_all_matches: options.settings.dialect > 2,
            has_content: options.has_content,
            has_scores: options.has_scores,
            pipeline: options.pipeline,
            timeout: options.timeout,
        };
        // redis-py names TFIDF in every FT.AGGREGATE, also where no score is used.
        if (request.has_scores || request.needs_corpus())
            && !options.scorer.eq_ignore_ascii_case(SCORER)
        {
            return Err(unsupported(format_args!(
                "SCORER `{}`, only {SCORER}",
                shown(options.scorer)
            )));
        }
        Ok(request)
    }

    /// Returns whether rows have fields that are needed only for the reply.
    pub(super) fn defers_content(&self) -> bool {
        let has_more = self.has_whole_hashes || self.columns.iter().any(|it| !it.is_input);
        has_more && self.pipeline.as_ref().is_none_or(|it| !it.is_grouped)
    }

    /// Returns the steps of FT.AGGREGATE that a node can take over. Only the coordinator knows the matches of KNN.
    pub(super) fn share(&self) -> Option<Share<'_>> {
        self.pipeline.as_ref().filter(|_| self.query.nearest.is_none()).map(Pipeline::share)
    }

    /// Puts the rows of all nodes into their order, and leaves only the nearest ones for KNN.
    pub(super) fn arrange(&self, rows: &mut Vec<Row>) {
        rows.sort_by(|a, b| a.rank.cmp(&b.rank).then_with(|| a.key.cmp(&b.key)));
        if let Some(nearest) = self.query.nearest {
            rows.truncate(nearest);
            rows.sort_by(|a, b| a.order.cmp(&b.order));
        }
    }

    /// Returns whether the reply depends on the scores of words.
    pub(crate) fn needs_corpus(&self) -> bool {
        let is_ranked = matches!(self.order.by, Origin::Score) && self.pipeline.is_none();
        !self.query.words.is_empty() && !self.page.is_empty() && (self.has_scores || is_ranked)
    }
}

impl<'a> Options<'a> {
    fn parse(words: &mut Words<'a>, schema: &Schema, aggregates: bool) -> Result<Self, Error> {
        let fields = (0..schema.fields.len()).collect();
        let mut options = Options {
            settings: Settings {
                dialect: 1,
                parameters: HashMap::new(),
                is_verbatim: false,
                fields,
            },
            pipeline: aggregates.then(Pipeline::default),
            filters: Vec::new(),
            listed: Vec::new(),
            has_all_fields: !aggregates,
            has_content: true,
            has_scores: false,
            scorer: SCORER,
            needs_positions: false,
            sort_by: None,
            is_descending: false,
            page: 0..10,
            timeout: TIMEOUT_DEFAULT,
        };
        while let Some(option) = words.keyword() {
            let is_known = options.parse_common(&option, words)?
                || if aggregates {
                    options.parse_of_aggregate(&option, words)
                } else {
                    options.parse_of_search(&option, words, schema)
                }?;
            if !is_known {
                let command = if aggregates { "FT.AGGREGATE" } else { "FT.SEARCH" };
                return Err(unsupported(format_args!("the option `{option}` of {command}")));
            }
        }
        Ok(options)
    }

    /// Reads the arguments of an option. Like the next two methods, it returns false if it does not know the option.
    fn parse_common(&mut self, option: &str, words: &mut Words<'a>) -> Result<bool, Error> {
        match option {
            "DIALECT" => {
                self.settings.dialect = words.choice(option, &[("1", 1), ("2", 2), ("3", 3)])?
            }
            "LANGUAGE" => words.choice(option, &[("english", ())])?,
            "SCORER" => self.scorer = words.text(option)?,
            "VERBATIM" => self.settings.is_verbatim = true,
            "TIMEOUT" => {
                let given = Duration::from_millis(words.count(option)? as u64);
                self.timeout = if given.is_zero() { TIMEOUT_MAX } else { given.min(TIMEOUT_MAX) };
            }
            "PARAMS" => {
                let mut pairs = words.counted(option)?;
                while !pairs.is_empty() {
                    let name = pairs.bytes(option)?;
                    if self.settings.parameters.insert(name, pairs.bytes(option)?).is_some() {
                        return Err(invalid(format_args!("Duplicate parameter `{}`", shown(name))));
                    }
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn parse_of_search(
        &mut self,
        option: &str,
        words: &mut Words<'a>,
        schema: &Schema,
    ) -> Result<bool, Error> {
        match option {
            "NOCONTENT" => self.has_content = false,
            "WITHSCORES" => self.has_scores = true,
            // The count is always exact.
            "WITHCOUNT" => {}
            "INORDER" => self.needs_positions = true,
            "SLOP" => self.needs_positions |= words.bytes(option)? != b"-1",
            "INFIELDS" => {
                let names = words.counted(option)?.0;
                let find = |name: &&[u8]| {
                    schema.position(name).ok_or_else(|| unknown_property(&shown(name)))
                };
                let named = names.iter().map(find).collect::<Result<HashSet<_>, _>>()?;
                self.settings.fields.retain(|it| named.is_empty() || named.contains(it));
            }
            "FILTER" | "GEOFILTER" => {
                let name = words.field(option)?;
                let field =
                    schema.position(name.as_bytes()).ok_or_else(|| unknown_property(name))?;
                let filter = match (option, schema.fields[field].kind) {
                    ("FILTER", FieldKind::Numeric) => Filter::Numbers {
                        field,
                        min: words.bound(option)?,
                        max: words.bound(option)?,
                    },
                    ("GEOFILTER", FieldKind::Geo) => Filter::circle(field, option, words)?,
                    (_, kind) => {
                        return Err(invalid(format_args!(
                            "{option} cannot use the {} field `{}`",
                            kind.name(),
                            shown(name)
                        )));
                    }
                };
                let is_indexed = !schema.fields[field].has(Flag::NoIndex);
                self.filters.push(if is_indexed { filter } else { Filter::Nothing });
            }
            "RETURN" => {
                self.parse_list(option, words)?;
                self.has_all_fields = false;
                self.has_content &= !self.listed.is_empty();
            }
            "SORTBY" if self.sort_by.is_some() => {
                return Err(invalid("Multiple SORTBY steps are not allowed"));
            }
            "SORTBY" => {
                self.sort_by = Some(words.field(option)?);
                self.is_descending = !words.take("ASC") && words.take("DESC");
            }
            "LIMIT" => {
                let offset = words.count(option)?;
                self.page = offset..offset.saturating_add(words.count(option)?);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn parse_of_aggregate(&mut self, option: &str, words: &mut Words<'a>) -> Result<bool, Error> {
        let Some(pipeline) = &mut self.pipeline else { return Ok(false) };
        match option {
            "ADDSCORES" => self.has_scores = true,
            "LOAD" if pipeline.is_grouped => return Err(invalid("LOAD must come before GROUPBY")),
            "LOAD" if words.take("*") => self.has_all_fields = true,
            "LOAD" => self.parse_list(option, words)?,
            _ => return pipeline.parse_step(option, words),
        }
        Ok(true)
    }

    fn parse_list(&mut self, option: &str, words: &mut Words<'a>) -> Result<(), Error> {
        let mut items = words.counted(option)?;
        while !items.is_empty() {
            let name = if option == "LOAD" { items.field(option) } else { items.text(option) }?;
            self.listed.push(Listed {
                name,
                alias: if items.take("AS") { items.text("AS")? } else { name },
            });
        }
        Ok(())
    }

    /// Returns the columns in Redis's order: the distances, the field that is sorted by, and then the listed ones.
    fn columns(&self, schema: &Schema, query: &Query) -> Result<Vec<Column>, Error> {
        let is_returned = |name: &&str| {
            self.has_all_fields
                || self.pipeline.is_some()
                || self.listed.iter().any(|it| it.name == *name && it.alias == *name)
        };
        let distances = query.vectors.iter().filter_map(|it| it.alias.as_deref());
        let root = (self.has_all_fields && schema.key_type == KeyType::Json).then_some("$");
        let first = distances.chain(self.sort_by).filter(is_returned).chain(root);
        let inputs = self.pipeline.as_ref().map_or(&[][..], |it| &it.inputs);
        let (mut columns, mut names) = (Vec::new(), HashSet::new());
        let mut add = |name: &str, origin: Origin, is_listed: bool| {
            let is_input = inputs.iter().any(|it| it == name);
            columns.push(Column { name: name.to_owned(), origin, is_input, is_listed });
        };
        if self.has_scores && self.pipeline.is_some() && names.insert("__score") {
            add("__score", Origin::Score, true);
        }
        let has_whole_hashes = self.has_all_fields && schema.key_type == KeyType::Hash;
        let stored = |name| Identifier::new(name, KeyType::Hash).map(Origin::Stored);
        for Listed { name, alias } in
            first.map(|name| Listed { name, alias: name }).chain(self.listed.iter().copied())
        {
            match Origin::loaded(name, schema, query)? {
                _ if !names.insert(alias) => {}
                // A whole hash has its numbers as they are stored.
                Origin::Field(field) if has_whole_hashes && self.pipeline.is_none() => {
                    add(alias, stored(&schema.fields[field].identifier.text)?, true);
                }
                origin => add(alias, origin, true),
            }
        }
        for name in inputs.iter().filter(|it| !names.contains(it.as_str())) {
            match Origin::named(name, schema, query) {
                Some(origin) => add(name, origin, self.has_all_fields),
                None if has_whole_hashes => add(name, stored(name)?, true),
                None => return Err(unknown_property(name)),
            }
        }
        Ok(columns)
    }
}
