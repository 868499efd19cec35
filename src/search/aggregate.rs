//! The steps of FT.AGGREGATE.
//!
//! The coordinator applies them to the rows of all nodes. So that it gets few rows, each node takes over the steps up to
//! the first GROUPBY, SORTBY or LIMIT, and sends only its groups or its first rows. Those rows travel as they were before
//! any step.

mod expression;
mod groups;

pub(super) use groups::{Group, Groups};

use super::allowance::Allowance;
use super::rows::Row;
use super::value::{Named, SortKey, value_of};
use super::words::{Words, invalid, name_of, shown};
use crate::resp::Error;
use expression::{Expression, is_true};
use groups::{FUNCTIONS, Function, Grouping, Reducer};
use std::borrow::Cow;
use std::collections::BTreeSet;

const STEPS_MAX: usize = 64;
const INPUTS_MAX: usize = 256;
/// As in Redis, SORTBY without MAX or LIMIT keeps so many rows.
const SORTED_DEFAULT: usize = 10;

#[derive(Default)]
pub(super) struct Pipeline {
    steps: Vec<Step>,
    /// The fields that the steps need from the nodes, in the order in which rows have them.
    pub(super) inputs: Vec<String>,
    /// The fields that the steps so far have made.
    made: BTreeSet<String>,
    /// Rows have no other fields than those any more.
    pub(super) is_grouped: bool,
}

enum Step {
    Filter(Expression),
    Apply { expression: Expression, alias: String },
    Group(Grouping),
    Page(Page),
}

/// SORTBY and LIMIT.
#[derive(Default)]
struct Page {
    by: Vec<SortField>,
    offset: usize,
    count: Option<usize>,
}

struct SortField {
    name: String,
    is_descending: bool,
}

pub(super) fn unknown_property(name: &str) -> Error {
    invalid(format_args!("Property `{}` not loaded nor in schema", shown(name)))
}

impl Pipeline {
    /// Reads the step that begins with an option. Returns false if the option is no step.
    pub(super) fn parse_step(
        &mut self,
        option: &str,
        words: &mut Words<'_>,
    ) -> Result<bool, Error> {
        let step = match option {
            "FILTER" => {
                Step::Filter(Expression::parse(words.bytes(option)?, &mut |it| self.use_field(it))?)
            }
            "APPLY" => {
                let text = words.text(option)?;
                let expression = Expression::parse(text.as_bytes(), &mut |it| self.use_field(it))?;
                let alias = if words.take("AS") { words.text("AS")? } else { text }.to_owned();
                self.made.insert(alias.clone());
                Step::Apply { expression, alias }
            }
            "GROUPBY" => self.parse_group(words)?,
            "SORTBY" => self.parse_sort(words)?,
            "LIMIT" => {
                let (offset, count) = (words.count(option)?, Some(words.count(option)?));
                // As in Redis, LIMIT belongs to the last SORTBY since GROUPBY, even with other steps between them.
                let last =
                    self.steps.iter_mut().rfind(|it| matches!(it, Step::Page(_) | Step::Group(_)));
                if let Some(Step::Page(page)) = last {
                    (page.offset, page.count) = (offset, count);
                    return Ok(true);
                }
                Step::Page(Page { by: Vec::new(), offset, count })
            }
            _ => return Ok(false),
        };
        self.steps.push(step);
        if self.steps.len() > STEPS_MAX {
            return Err(invalid(format_args!("FT.AGGREGATE may have {STEPS_MAX} steps")));
        }
        Ok(true)
    }

    fn use_field(&mut self, name: &str) -> Result<(), Error> {
        if !self.made.contains(name) {
            if self.is_grouped {
                return Err(unknown_property(name));
            }
            if self.inputs.iter().all(|it| it != name) {
                self.inputs.push(name.to_owned());
            }
            if self.inputs.len() > INPUTS_MAX {
                return Err(invalid(format_args!(
                    "the steps of FT.AGGREGATE may use {INPUTS_MAX} fields"
                )));
            }
        }
        Ok(())
    }

    fn parse_field(&mut self, words: &mut Words<'_>, of: &str) -> Result<String, Error> {
        let name = words.field(of)?;
        self.use_field(name).map(|()| name.to_owned())
    }

    fn parse_group(&mut self, words: &mut Words<'_>) -> Result<Step, Error> {
        let (mut names, mut by, mut reducers) = (words.counted("GROUPBY")?, Vec::new(), Vec::new());
        while !names.is_empty() {
            by.push(self.parse_field(&mut names, "GROUPBY")?);
        }
        while words.take("REDUCE") {
            let (function, mut arguments) =
                (words.choice("REDUCE", &FUNCTIONS)?, words.counted("REDUCE")?);
            let field =
                (function != Function::Count).then(|| self.parse_field(&mut arguments, "REDUCE"));
            let field = field.transpose()?.unwrap_or_default();
            if !arguments.is_empty() {
                return Err(invalid(
                    "Bad arguments for REDUCE: COUNT takes no field, and the other functions one",
                ));
            }
            let alias = match words.take("AS") {
                true => words.text("AS")?.to_owned(),
                false => format!("__generated_alias{}{field}", name_of(function, &FUNCTIONS))
                    .to_lowercase(),
            };
            reducers.push(Reducer { function, field, alias });
        }
        self.made = by.iter().chain(reducers.iter().map(|it| &it.alias)).cloned().collect();
        if self.made.len() < by.len() + reducers.len() {
            return Err(invalid(
                "Bad arguments for GROUPBY: two of its results have the same name",
            ));
        }
        self.is_grouped = true;
        Ok(Step::Group(Grouping { by, reducers }))
    }

    fn parse_sort(&mut self, words: &mut Words<'_>) -> Result<Step, Error> {
        // As in Redis, a LIMIT just before SORTBY applies to the sorted rows.
        let mut page =
            match self.steps.pop_if(|it| matches!(it, Step::Page(page) if page.by.is_empty())) {
                Some(Step::Page(page)) => page,
                _ => Page::default(),
            };
        let mut names = words.counted("SORTBY")?;
        while !names.is_empty() {
            let name = self.parse_field(&mut names, "SORTBY")?;
            page.by
                .push(SortField { name, is_descending: !names.take("ASC") && names.take("DESC") });
        }
        if words.take("MAX") {
            page.count = Some(words.count("MAX")?).filter(|&it| it > 0);
        }
        Ok(Step::Page(page))
    }

    pub(super) fn share(&self) -> Share<'_> {
        let each_row = self
            .steps
            .iter()
            .take_while(|it| matches!(it, Step::Filter(_) | Step::Apply { .. }))
            .count();
        Share { each_row: &self.steps[..each_row], last: self.steps.get(each_row) }
    }

    /// Applies all steps to some of `total` rows, or those after the first GROUPBY to the groups of the nodes. Returns the
    /// number of rows without regard to the pages since the last GROUPBY.
    pub(super) fn run(
        &self,
        rows: &mut Vec<Row>,
        mut total: usize,
        mut of_nodes: Option<Vec<Group>>,
        allowance: &mut Allowance,
    ) -> Result<usize, Error> {
        for step in &self.steps {
            match step {
                Step::Group(grouping) => {
                    let mut groups = Groups::new(grouping);
                    of_nodes
                        .take()
                        .into_iter()
                        .flatten()
                        .try_for_each(|it| groups.add(it, allowance))?;
                    rows.drain(..).try_for_each(|row| groups.add_row(&row.fields, allowance))?;
                    for fields in groups.into_results() {
                        allowance.spend(fields.iter().map(|it| it.name.len()).sum())?;
                        rows.push(Row { fields, ..Row::default() });
                    }
                    total = rows.len();
                }
                Step::Page(page) => {
                    allowance.check_time()?;
                    rows.sort_by_cached_key(|row| page.sort_keys(&row.fields));
                    rows.truncate(page.end());
                    rows.drain(..page.offset.min(rows.len()));
                }
                _ => {
                    for mut row in std::mem::take(rows) {
                        match step.apply(&mut row.fields, allowance)? {
                            true => rows.push(row),
                            false => total = total.saturating_sub(1),
                        }
                    }
                }
            }
        }
        Ok(total)
    }

    /// Applies FILTER and APPLY to a row that was read again with its content. Returns whether the row stays.
    pub(super) fn repeat(
        &self,
        row: &mut Vec<Named>,
        allowance: &mut Allowance,
    ) -> Result<bool, Error> {
        apply_all(&self.steps, row, allowance)
    }
}

fn apply_all(
    steps: &[Step],
    row: &mut Vec<Named>,
    allowance: &mut Allowance,
) -> Result<bool, Error> {
    for step in steps {
        if !step.apply(row, allowance)? {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Step {
    /// Applies a FILTER or an APPLY. Returns whether the row stays.
    fn apply(&self, row: &mut Vec<Named>, allowance: &mut Allowance) -> Result<bool, Error> {
        allowance.check_time()?;
        match self {
            Step::Filter(expression) => return Ok(is_true(&*expression.evaluate(row)?)),
            Step::Apply { expression, alias } => {
                let field = Named::new(alias, expression.evaluate(row)?.into_owned());
                allowance.spend(field.bytes())?;
                match row.iter_mut().find(|it| it.name == field.name) {
                    Some(old) => *old = field,
                    None => row.push(field),
                }
            }
            Step::Group(_) | Step::Page(_) => {}
        }
        Ok(true)
    }
}

impl Page {
    fn end(&self) -> usize {
        self.offset.saturating_add(self.count.unwrap_or(SORTED_DEFAULT))
    }

    fn sort_keys(&self, row: &[Named]) -> Vec<SortKey> {
        let key = |by: &SortField| SortKey {
            value: value_of(row, &by.name).clone(),
            is_descending: by.is_descending,
        };
        self.by.iter().map(key).collect()
    }
}

/// The steps that a node takes over: those that look at one row at a time, and the next one.
pub(super) struct Share<'a> {
    each_row: &'a [Step],
    last: Option<&'a Step>,
}

impl<'a> Share<'a> {
    /// Returns how many first rows the coordinator needs.
    pub(super) fn rows_max(&self) -> usize {
        match self.last {
            Some(Step::Page(page)) => page.end(),
            Some(_) => 0,
            None => usize::MAX,
        }
    }

    pub(super) fn groups(&self) -> Option<Groups<'a>> {
        if let Step::Group(grouping) = self.last? { Some(Groups::new(grouping)) } else { None }
    }

    /// Returns a row as the last step gets it, unless a FILTER removes the row.
    pub(super) fn prepare<'r>(
        &self,
        row: &'r [Named],
        allowance: &Allowance,
    ) -> Result<Option<Cow<'r, [Named]>>, Error> {
        let mut row = Cow::Borrowed(row);
        // The changed row is not kept, so its memory counts only against a copy of the allowance.
        let stays = self.each_row.is_empty()
            || apply_all(self.each_row, row.to_mut(), &mut allowance.clone())?;
        Ok(stays.then_some(row))
    }

    pub(super) fn sort_keys(&self, row: &[Named]) -> Vec<SortKey> {
        if let Some(Step::Page(page)) = self.last { page.sort_keys(row) } else { Vec::new() }
    }
}
