//! A parsed query. Fields are positions in the schema.

use crate::collections::geohash::Point;
use crate::search::table::Bits;
use crate::search::text::Pattern;
use crate::search::vector::QueryVector;
use std::ops::Bound;

#[derive(Default)]
pub(crate) struct Query {
    pub(crate) filter: Filter,
    /// For each word or phrase, what is looked for in each field.
    pub(crate) words: Vec<Vec<Term>>,
    pub(crate) vectors: Vec<VectorClause>,
    /// The K of KNN, whose clause is the last one.
    pub(crate) nearest: Option<usize>,
}

#[derive(Default)]
pub(crate) enum Filter {
    #[default]
    Nothing,
    Everything,
    And(Vec<Filter>),
    Or(Vec<Filter>),
    Not(Box<Filter>),
    /// Matches everything, and adds to the score where the inner filter matches.
    Optional(Box<Filter>),
    Weighted {
        filter: Box<Filter>,
        weight: f64,
    },
    /// A position in [`Query::words`].
    Word(usize),
    Tag(Box<Term>),
    Numbers {
        field: usize,
        min: Bound<f64>,
        max: Bound<f64>,
    },
    Circle {
        field: usize,
        center: Point,
        meters: f64,
    },
    Missing {
        field: usize,
    },
    /// `clause` is a position in [`Query::vectors`].
    VectorRange {
        clause: usize,
        radius: f64,
    },
}

/// A word or a tag in one field.
pub(crate) struct Term {
    pub(crate) field: usize,
    pub(crate) weight: f64,
    pub(crate) pattern: Pattern,
    /// What the signature of every match has.
    pub(crate) bits: Option<Bits>,
}

pub(crate) struct VectorClause {
    pub(crate) field: usize,
    pub(crate) vector: QueryVector,
    /// The name under which results have their distance.
    pub(crate) alias: Option<String>,
}
