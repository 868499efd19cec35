//! A parsed query. Fields are positions in the schema.

use crate::collections::geohash::Point;
use crate::resp::Error;
use crate::search::text::Pattern;
use crate::search::vector::QueryVector;
use crate::search::words::{Words, invalid};
use std::ops::Bound;

const METERS: [(&str, f64); 4] = [("m", 1.0), ("km", 1000.0), ("mi", 1609.34), ("ft", 0.3048)];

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

impl Filter {
    /// Reads a longitude, a latitude, a radius and its unit.
    pub(in crate::search) fn circle(
        field: usize,
        of: &str,
        words: &mut Words<'_>,
    ) -> Result<Self, Error> {
        let center = Point::new(words.number(of)?, words.number(of)?);
        let radius = Some(words.number(of)?).filter(|it| *it >= 0.0);
        let (Some(center), Some(radius)) = (center, radius) else {
            return Err(invalid(format_args!(
                "Bad arguments for {of}: expected a longitude, a latitude from -85.05 to 85.05, and a radius of 0 or more"
            )));
        };
        Ok(Filter::Circle { field, center, meters: radius * words.choice("the unit", &METERS)? })
    }
}

/// A word or a tag in one field.
pub(crate) struct Term {
    pub(crate) field: usize,
    pub(crate) weight: f64,
    pub(crate) pattern: Pattern,
}

pub(crate) struct VectorClause {
    pub(crate) field: usize,
    pub(crate) vector: QueryVector,
    /// The name under which results have their distance.
    pub(crate) alias: Option<String>,
}
