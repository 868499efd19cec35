//! The steps of FT.AGGREGATE, which the coordinator applies to the rows of all nodes.

mod expression;

use super::allowance::Allowance;
use super::value::{Named, SortKey, Value, value_of};
use super::words::{Words, invalid, name_of, shown};
use crate::resp::Error;
use expression::{Expression, is_true};
use std::collections::{BTreeMap, BTreeSet};

const STEPS_MAX: usize = 64;
const INPUTS_MAX: usize = 256;
/// As in Redis, SORTBY without MAX or LIMIT keeps so many rows.
const SORTED_DEFAULT: usize = 10;

type Rows = Vec<Vec<Named>>;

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
    Group { by: Vec<String>, reducers: Vec<Reducer> },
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

struct Reducer {
    function: Function,
    field: String,
    alias: String,
}

#[derive(Clone, Copy, PartialEq)]
enum Function {
    Count,
    Sum,
    Min,
    Max,
    Average,
}

const FUNCTIONS: [(&str, Function); 5] = [
    ("count", Function::Count),
    ("sum", Function::Sum),
    ("min", Function::Min),
    ("max", Function::Max),
    ("avg", Function::Average),
];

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
                let last = self
                    .steps
                    .iter_mut()
                    .rfind(|it| matches!(it, Step::Page(_) | Step::Group { .. }));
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
        Ok(Step::Group { by, reducers })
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

    /// Applies all steps. Returns the number of rows without regard to the pages since the last GROUPBY.
    pub(super) fn run(&self, rows: &mut Rows, allowance: &mut Allowance) -> Result<usize, Error> {
        let mut total = rows.len();
        for step in &self.steps {
            match step {
                Step::Filter(expression) => {
                    for row in std::mem::take(rows) {
                        allowance.check_time()?;
                        if is_true(&*expression.evaluate(&row)?) {
                            rows.push(row)
                        } else {
                            total -= 1
                        }
                    }
                }
                Step::Apply { expression, alias } => {
                    for row in rows.iter_mut() {
                        let field = Named::new(alias, expression.evaluate(row)?.into_owned());
                        allowance.spend(field.bytes())?;
                        match row.iter_mut().find(|it| it.name == field.name) {
                            Some(old) => *old = field,
                            None => row.push(field),
                        }
                    }
                }
                Step::Group { by, reducers } => {
                    *rows = group(rows, by, reducers, allowance)?;
                    total = rows.len();
                }
                Step::Page(page) => *rows = page.of(std::mem::take(rows), allowance)?,
            }
        }
        Ok(total)
    }
}

impl Page {
    fn of(&self, mut rows: Rows, allowance: &Allowance) -> Result<Rows, Error> {
        // The sort is stable, so the field that is sorted last decides first.
        for &SortField { ref name, is_descending } in self.by.iter().rev() {
            allowance.check_time()?;
            rows.sort_by_cached_key(|row| SortKey {
                value: value_of(row, name).clone(),
                is_descending,
            });
        }
        Ok(rows.into_iter().skip(self.offset).take(self.count.unwrap_or(SORTED_DEFAULT)).collect())
    }
}

fn group(
    rows: &Rows,
    by: &[String],
    reducers: &[Reducer],
    allowance: &mut Allowance,
) -> Result<Rows, Error> {
    let mut groups: BTreeMap<Vec<SortKey>, Vec<&[Named]>> = BTreeMap::new();
    for row in rows {
        let key = by.iter().map(|name| SortKey::ascending(value_of(row, name).clone()));
        let members = groups.entry(key.collect()).or_default();
        let names = by.iter().filter(|_| members.is_empty());
        allowance.spend(names.map(|name| size_of::<Named>() + name.len()).sum())?;
        members.push(row);
    }
    let mut grouped = Vec::new();
    for (key, members) in groups {
        let mut row: Vec<_> =
            by.iter().zip(key).map(|(name, it)| Named::new(name, it.value)).collect();
        for reducer in reducers {
            let field = Named::new(&reducer.alias, Value::Number(reducer.reduce(&members)));
            allowance.spend(field.bytes())?;
            row.push(field);
        }
        grouped.push(row);
    }
    Ok(grouped)
}

impl Reducer {
    /// Leaves out the rows in which the field is no number.
    fn reduce(&self, rows: &[&[Named]]) -> f64 {
        let numbers = || rows.iter().filter_map(|row| value_of(row, &self.field).number());
        let sum = || numbers().reduce(|a, b| a + b).unwrap_or(f64::NAN);
        match self.function {
            Function::Count => rows.len() as f64,
            Function::Sum => sum(),
            Function::Min => numbers().fold(f64::INFINITY, f64::min),
            Function::Max => numbers().fold(f64::NEG_INFINITY, f64::max),
            Function::Average => sum() / numbers().count() as f64,
        }
    }
}
