//! Finds the values that a path selects.

use super::edit::Location;
use super::limits::{Error, MATCHES_MAX, Work};
use super::path::{Filter, Operand, Path, Relation, Step};
use super::regex::{COMPILE_COST, Invalid, Regex};
use super::value::{Child, Json, JsonType};
use smallvec::SmallVec;
use std::cmp::Ordering;

/// A value that a path has selected.
pub(crate) struct Match<'a> {
    pub(crate) value: Json<'a>,
    pub(super) location: Location,
}

pub(crate) type Matches<'a> = SmallVec<Match<'a>, 1>;

impl<'a> Match<'a> {
    /// Returns the number of arrays and objects around the value.
    pub(crate) fn depth(&self) -> usize {
        self.location.len()
    }

    /// Returns whether the value is an element of an array in this document.
    pub(crate) fn is_element_of(&self, root: Json<'_>) -> bool {
        let Some((_, path)) = self.location.split_last() else { return false };
        let parent = path.iter().try_fold(root, |value, &at| Some(value.child(at as usize)?.value));
        parent.is_some_and(|parent| parent.json_type() == JsonType::Array)
    }

    pub(super) fn location_of(&self, position: usize) -> Location {
        self.location.iter().copied().chain([position as u32]).collect()
    }

    pub(super) fn descend(&self, child: Child<'a>) -> Self {
        Match { value: child.value, location: self.location_of(child.position) }
    }
}

/// Removes the matches that repeat another one or lie within it.
pub(crate) fn outermost(mut matches: Matches<'_>) -> Matches<'_> {
    matches.sort_unstable_by(|one, other| one.location.cmp(&other.location));
    matches.dedup_by(|later, kept| later.location.starts_with(&kept.location));
    matches
}

impl Path {
    /// Returns the [`Work`] that parsing the path has been.
    pub(crate) fn cost(&self) -> usize {
        self.regexes * COMPILE_COST
    }

    /// Returns the matches in the order in which Redis replies with them.
    pub(crate) fn select<'a>(&self, root: Json<'a>, work: &mut Work) -> Result<Matches<'a>, Error> {
        if self.is_root() {
            return Ok([Match { value: root, location: Location::new() }].into());
        }

        select(&self.steps, root, work)
    }
}

pub(super) fn select<'a>(
    steps: &[Step],
    root: Json<'a>,
    work: &mut Work,
) -> Result<Matches<'a>, Error> {
    Search { root, work, latest_regex: None }.run(steps, root)
}

struct Search<'a, 'w> {
    root: Json<'a>,
    work: &'w mut Work,
    /// A filter such as `@.name =~ $.pattern` would otherwise compile its expression for each element.
    latest_regex: Option<Box<Regex>>,
}

/// The state of one walk along steps.
#[derive(Default)]
struct Walk<'a> {
    location: Location,
    matches: Matches<'a>,
}

impl<'a> Search<'a, '_> {
    fn run(&mut self, steps: &[Step], start: Json<'a>) -> Result<Matches<'a>, Error> {
        let mut walk = Walk::default();
        self.follow(steps, start, &mut walk)?;
        Ok(walk.matches)
    }

    fn enter(
        &mut self,
        steps: &[Step],
        child: Child<'a>,
        walk: &mut Walk<'a>,
    ) -> Result<(), Error> {
        self.work.spend(child.name.len())?;
        walk.location.push(child.position as u32);
        self.follow(steps, child.value, walk)?;
        walk.location.pop();
        Ok(())
    }

    fn follow(
        &mut self,
        steps: &[Step],
        value: Json<'a>,
        walk: &mut Walk<'a>,
    ) -> Result<(), Error> {
        // This also pays for what the command reads of a match.
        self.work.spend(value.cost())?;
        let Some((step, rest)) = steps.split_first() else {
            if walk.matches.len() == MATCHES_MAX {
                return Err(Error::TooManyMatches);
            }
            self.work.spend(size_of_val(&walk.location[..]))?;
            walk.matches.push(Match { value, location: walk.location.clone() });
            return Ok(());
        };
        match step {
            _ if !value.is_container() => Ok(()),
            Step::Names(names) => names.iter().try_for_each(|name| {
                self.work.spend(value.cost())?;
                value.member(name).map_or(Ok(()), |child| self.enter(rest, child, walk))
            }),
            Step::Indexes(_) | Step::Slice { .. } if value.json_type() != JsonType::Array => Ok(()),
            Step::Indexes(indexes) => indexes.iter().try_for_each(|&index| {
                self.work.spend(value.cost())?;
                let child = value.child(value.position(index));
                child.map_or(Ok(()), |child| self.enter(rest, child, walk))
            }),
            &Step::Slice { start, end, stride } => {
                let (start, end) = (value.position(start), value.position(end));
                value.children_from(start).take(end.saturating_sub(start)).try_for_each(|child| {
                    match (child.position - start) % stride {
                        0 => self.enter(rest, child, walk),
                        _ => self.work.spend(child.value.cost()),
                    }
                })
            }
            Step::Wildcard => value.children().try_for_each(|child| self.enter(rest, child, walk)),
            Step::Filter(filter) => {
                value.children().try_for_each(|child| match self.holds(filter, child.value)? {
                    true => self.enter(rest, child, walk),
                    false => self.work.spend(child.name.len() + child.value.cost()),
                })
            }
            Step::Descendants => {
                self.follow(rest, value, walk)?;
                value.children().try_for_each(|child| self.enter(steps, child, walk))
            }
        }
    }

    fn holds(&mut self, filter: &Filter, current: Json<'a>) -> Result<bool, Error> {
        match filter {
            Filter::Any(filters) => any(filters, |it| self.holds(it, current)),
            Filter::All(filters) => Ok(!any(filters, |it| Ok(!self.holds(it, current)?))?),
            Filter::Not(filter) => Ok(!self.holds(filter, current)?),
            Filter::Exists(operand) => Ok(!self.values(operand, current)?.is_empty()),
            Filter::Compare { left, relation, right } => {
                let (left, right) = (self.values(left, current)?, self.values(right, current)?);
                any(&left, |&left| any(&right, |&right| self.relates(left, relation, right)))
            }
        }
    }

    fn values<'v>(
        &mut self,
        operand: &'v Operand,
        current: Json<'a>,
    ) -> Result<SmallVec<Json<'v>, 1>, Error>
    where
        'a: 'v,
    {
        let matches = match operand {
            Operand::Literal(text) => {
                return self.work.spend(0).map(|()| [Json::Text(text)].into());
            }
            Operand::FromCurrent(steps) => self.run(steps, current)?,
            Operand::FromRoot(steps) => self.run(steps, self.root)?,
        };
        Ok(matches.iter().map(|found| found.value).collect())
    }

    fn relates(
        &mut self,
        left: Json<'_>,
        relation: &Relation,
        right: Json<'_>,
    ) -> Result<bool, Error> {
        self.work.spend(left.cost() + right.cost())?;
        let regex = match relation {
            Relation::Equal => {
                return left.equals(
                    right,
                    |a, b| a.compare(*b) == Some(Ordering::Equal),
                    self.work,
                );
            }
            Relation::Order(accepts) => return Ok(order(left, right).is_some_and(accepts)),
            Relation::Matches(regex) => regex.as_deref(),
        };
        let Some((string, pattern)) = left.string().zip(right.string()) else { return Ok(false) };
        if regex.is_none() && self.latest_regex.as_ref().is_none_or(|it| *it.text != *pattern) {
            self.work.spend(COMPILE_COST)?;
            self.latest_regex = match Regex::new(&pattern) {
                Ok(regex) => Some(regex),
                // A string of the document that is no expression matches nothing, as in Redis.
                Err(Invalid::Syntax(_)) => None,
                Err(error) => return Err(Error::Syntax(format!("=~ needs {error}"))),
            };
        }
        let regex = regex.or(self.latest_regex.as_deref());
        regex.map_or(Ok(false), |regex| regex.is_match(&string, self.work))
    }
}

fn any<T>(items: &[T], mut test: impl FnMut(&T) -> Result<bool, Error>) -> Result<bool, Error> {
    items.iter().map(&mut test).find(|result| *result != Ok(false)).unwrap_or(Ok(false))
}

/// Compares two values of the same type, other than arrays and objects.
fn order(left: Json<'_>, right: Json<'_>) -> Option<Ordering> {
    match Some(left.json_type()).filter(|&it| it == right.json_type())? {
        JsonType::Number => left.number()?.compare(right.number()?),
        JsonType::String => Some(left.string().cmp(&right.string())),
        JsonType::Null | JsonType::Boolean => Some(left.is_true().cmp(&right.is_true())),
        JsonType::Array | JsonType::Object => None,
    }
}
