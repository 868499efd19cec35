//! GROUPBY and its reducers. A group keeps only totals, so each node reduces its own rows and the coordinator adds them up.

use crate::resp::Error;
use crate::search::allowance::Allowance;
use crate::search::value::{Named, SortKey, Value, value_of};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

pub(super) struct Grouping {
    pub(super) by: Vec<String>,
    pub(super) reducers: Vec<Reducer>,
}

pub(super) struct Reducer {
    pub(super) function: Function,
    pub(super) field: String,
    pub(super) alias: String,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Function {
    Count,
    Sum,
    Min,
    Max,
    Average,
}

pub(super) const FUNCTIONS: [(&str, Function); 5] = [
    ("count", Function::Count),
    ("sum", Function::Sum),
    ("min", Function::Min),
    ("max", Function::Max),
    ("avg", Function::Average),
];

/// What a reducer knows of some rows: how many count, and the sum, the least or the greatest of their numbers.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Total {
    rows: u64,
    number: f64,
}

impl Reducer {
    /// A row in which the field is no number counts only for COUNT.
    fn of_row(&self, row: &[Named]) -> Total {
        let number = match self.function {
            Function::Count => Some(0.0),
            _ => value_of(row, &self.field).number(),
        };
        number.map_or(Total::default(), |number| Total { rows: 1, number })
    }

    fn combine(&self, a: Total, b: Total) -> Total {
        let number = match self.function {
            _ if a.rows == 0 => b.number,
            _ if b.rows == 0 => a.number,
            Function::Min => a.number.min(b.number),
            Function::Max => a.number.max(b.number),
            _ => a.number + b.number,
        };
        Total { rows: a.rows + b.rows, number }
    }

    fn result(&self, Total { rows, number }: Total) -> f64 {
        match self.function {
            Function::Count => rows as f64,
            Function::Min if rows == 0 => f64::INFINITY,
            Function::Max if rows == 0 => f64::NEG_INFINITY,
            _ if rows == 0 => f64::NAN,
            Function::Average => number / rows as f64,
            _ => number,
        }
    }
}

/// Some rows of a group.
#[derive(Serialize, Deserialize)]
pub(crate) struct Group {
    /// In the order of [`Grouping::by`], and of the reducers.
    values: Vec<Value>,
    totals: Vec<Total>,
}

impl Group {
    pub(in crate::search) fn bytes(&self) -> usize {
        // The tree of the groups has spare room.
        2 * size_of::<Group>()
            + self.values.iter().map(Value::bytes).sum::<usize>()
            + size_of_val(&self.totals[..])
    }
}

pub(crate) struct Groups<'a> {
    grouping: &'a Grouping,
    totals: BTreeMap<Vec<SortKey>, Vec<Total>>,
}

impl<'a> Groups<'a> {
    pub(super) fn new(grouping: &'a Grouping) -> Self {
        Groups { grouping, totals: BTreeMap::new() }
    }

    pub(in crate::search) fn add_row(
        &mut self,
        row: &[Named],
        allowance: &mut Allowance,
    ) -> Result<(), Error> {
        let values = self.grouping.by.iter().map(|name| value_of(row, name).clone()).collect();
        let totals = self.grouping.reducers.iter().map(|it| it.of_row(row)).collect();
        self.add(Group { values, totals }, allowance)
    }

    pub(super) fn add(&mut self, group: Group, allowance: &mut Allowance) -> Result<(), Error> {
        let bytes = group.bytes();
        match self.totals.entry(group.values.into_iter().map(SortKey::ascending).collect()) {
            Entry::Vacant(new) => {
                new.insert(group.totals);
                allowance.spend(bytes)
            }
            Entry::Occupied(mut old) => {
                let pairs = old.get_mut().iter_mut().zip(group.totals);
                for ((total, more), reducer) in pairs.zip(&self.grouping.reducers) {
                    *total = reducer.combine(*total, more);
                }
                allowance.check_time()
            }
        }
    }

    pub(in crate::search) fn into_groups(self) -> impl Iterator<Item = Group> {
        let values = |keys: Vec<SortKey>| keys.into_iter().map(|it| it.value).collect();
        self.totals.into_iter().map(move |(keys, totals)| Group { values: values(keys), totals })
    }

    /// Returns the fields of each group's row.
    pub(super) fn into_results(self) -> impl Iterator<Item = Vec<Named>> {
        let Grouping { by, reducers } = self.grouping;
        self.into_groups().map(move |Group { values, totals }| {
            let result = |(reducer, total): (&Reducer, Total)| {
                Named::new(&reducer.alias, Value::Number(reducer.result(total)))
            };
            let keys = by.iter().zip(values).map(|(name, value)| Named::new(name, value));
            keys.chain(reducers.iter().zip(totals).map(result)).collect()
        })
    }
}
