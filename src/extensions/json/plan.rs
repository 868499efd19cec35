//! Plans a write: collects its edits, and checks them against the limits before anything changes.

use super::edit::{Change, Edit, Location};
use super::limits::{BYTES_MAX, DEPTH_MAX, Error, Work};
use super::path::{Path, Step};
use super::select::{Match, outermost, select};
use super::text::{close, depth};
use super::tree::Document;
use super::value::{Json, JsonType};
use smallvec::SmallVec;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

/// The lookups of a patch may cost as much as so many passes over their object.
const LOOKUP_PASSES_MAX: usize = 8;

/// When JSON.SET writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    Always,
    IfAbsent,
    IfPresent,
}

pub(crate) struct Plan {
    pub(crate) work: Work,
    edits: SmallVec<Edit, 1>,
    /// The changed document, instead of edits, if the matches overlap.
    result: Option<Document>,
    /// The bytes of text that the edits add, at most, and those that they remove, at least.
    added: usize,
    removed: usize,
}

/// If a match repeats another one or lies within it, returns the indexes of all with inner and later values first.
/// Changing them in that order moves no match that is still to come.
fn order_if_overlapping(matches: &[&Match<'_>]) -> Option<SmallVec<usize, 2>> {
    let mut order: SmallVec<usize, 2> = (0..matches.len()).collect();
    order.sort_by_key(|&index| std::cmp::Reverse(&matches[index].location));
    let overlaps = |it: &[usize]| matches[it[0]].location.starts_with(&matches[it[1]].location);
    order.windows(2).any(overlaps).then_some(order)
}

impl Plan {
    pub(crate) fn new(work: Work) -> Self {
        Plan { work, edits: SmallVec::new(), result: None, added: 0, removed: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.edits.is_empty() && self.result.is_none()
    }

    /// Returns by how many bytes the text of the document grows, at most, unless it would become too large.
    pub(crate) fn growth(&self, root: Json<'_>) -> Result<usize, Error> {
        let growth = match &self.result {
            Some(result) => result.text_len().saturating_sub(root.text_len()),
            None => self.added.saturating_sub(self.removed),
        };
        if root.text_len() + growth > BYTES_MAX { Err(Error::TooLarge) } else { Ok(growth) }
    }

    /// Changes the document that the plan was made for, and empties the plan.
    pub(crate) fn apply(&mut self, document: &mut Document) {
        if let Some(result) = self.result.take() {
            *document = result;
        }
        // The sort is stable, so children that are inserted at one place keep their order.
        self.edits.sort_by(|one, other| one.location.cmp(&other.location));
        document.edit(&self.edits, 0);
        self.edits.clear();
        (self.added, self.removed) = (0, 0);
    }

    /// Checks a value that is to be written at a location, with `overhead` bytes for its label and a comma.
    fn admit(&mut self, location: &Location, value: &[u8], overhead: usize) -> Result<(), Error> {
        self.added += value.len() + overhead;
        if self.added > BYTES_MAX {
            return Err(Error::TooLarge);
        }
        if location.len() + value.len() / 2 > DEPTH_MAX && location.len() + depth(value) > DEPTH_MAX
        {
            return Err(Error::TooDeep(None));
        }
        self.work.spend(value.len() + size_of::<Edit>())
    }

    pub(crate) fn replace(&mut self, old: &Match<'_>, value: Vec<u8>) -> Result<(), Error> {
        self.admit(&old.location, &value, 0)?;
        self.removed += old.value.text_len();
        self.edits.push(Edit { location: old.location.clone(), change: Change::Replace(value) });
        Ok(())
    }

    /// Removes a value other than the root.
    pub(crate) fn remove(&mut self, old: &Match<'_>) {
        self.removed += old.value.text_len();
        self.edits.push(Edit { location: old.location.clone(), change: Change::Remove(1) });
    }

    pub(crate) fn remove_elements(&mut self, array: &Match<'_>, positions: Range<usize>) {
        if !positions.is_empty() {
            let location = array.location_of(positions.start);
            self.edits.push(Edit { location, change: Change::Remove(positions.len()) });
        }
    }

    pub(crate) fn insert_element(
        &mut self,
        array: &Match<'_>,
        position: usize,
        value: &[u8],
    ) -> Result<(), Error> {
        let location = array.location_of(position);
        self.admit(&location, value, 1)?;
        self.edits.push(Edit { location, change: Change::Insert(value.to_vec()) });
        Ok(())
    }

    /// Appends a member whose quoted name the object does not have.
    fn add_member(&mut self, object: &Match<'_>, name: &[u8], value: &[u8]) -> Result<(), Error> {
        let location = object.location_of(object.value.len());
        self.admit(&location, value, name.len() + 2)?;
        self.edits.push(Edit { location, change: Change::Insert([name, b":", value].concat()) });
        Ok(())
    }

    /// Plans a change of each match, and returns the results of `change` in the order of the matches.
    pub(crate) fn change_each<T>(
        &mut self,
        root: Json<'_>,
        matches: &[&Match<'_>],
        mut change: impl FnMut(&mut Plan, &Match<'_>) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let Some(order) = order_if_overlapping(matches) else {
            return matches.iter().map(|found| change(self, found)).collect();
        };
        let mut results = BTreeMap::new();
        for index in order {
            results.insert(index, self.change_copy(root, matches[index], &mut change)?);
        }
        Ok(results.into_values().flatten().collect())
    }

    /// Changes a match in a copy of the document at once, so that the change of an overlapping match sees the result.
    /// Returns `None` if an earlier change has removed the match.
    fn change_copy<T>(
        &mut self,
        root: Json<'_>,
        found: &Match<'_>,
        change: impl FnOnce(&mut Plan, &Match<'_>) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        let mut copy = self.result.take().unwrap_or_else(|| root.to_document());
        let (mut original, mut cost) = (root, 0);
        let start = Match { value: copy.root(), location: Location::new() };
        // The position of a member may have changed, but not its name.
        let again = found.location.iter().try_fold(start, |parent, &position| {
            cost += original.cost() + parent.value.cost();
            let child = original.child(position as usize)?;
            original = child.value;
            Some(parent.descend(match parent.value.json_type() {
                JsonType::Array if child.name.is_empty() => parent.value.child(child.position)?,
                _ => parent.value.member(child.name)?,
            }))
        });
        self.work.spend(cost)?;
        let result = again.map(|again| change(self, &again)).transpose()?;
        self.growth(copy.root())?;
        self.apply(&mut copy);
        self.result = Some(copy);
        Ok(result)
    }

    /// Plans JSON.SET: replaces the matches of a path, or else adds the member that the path names.
    pub(crate) fn set(
        &mut self,
        root: Json<'_>,
        path: &Path,
        value: &[u8],
        condition: Condition,
    ) -> Result<(), Error> {
        let matches = outermost(path.select(root, &mut self.work)?);
        match condition {
            Condition::Always | Condition::IfAbsent if matches.is_empty() => {
                self.create(root, path, value)
            }
            Condition::IfAbsent if path.is_singular() => Ok(()),
            Condition::IfAbsent => Err(Error::Ambiguous),
            _ => matches.iter().try_for_each(|old| self.replace(old, value.to_vec())),
        }
    }

    /// Adds the member that a path without matches names, if its parent is an object.
    fn create(&mut self, root: Json<'_>, path: &Path, value: &[u8]) -> Result<(), Error> {
        match path.steps.split_last().filter(|_| path.is_singular()) {
            Some((Step::Names(names), parent)) => {
                match select(parent, root, &mut self.work)?.first() {
                    Some(object) if object.value.json_type() == JsonType::Object => {
                        self.add_member(object, &names[0], value)
                    }
                    _ => Ok(()),
                }
            }
            Some(_) => Err(Error::OutOfRange),
            None => Err(Error::Ambiguous),
        }
    }

    /// Plans JSON.MERGE, which applies a merge patch (RFC 7396) to each match. Returns false if the path leads nowhere.
    pub(crate) fn merge(
        &mut self,
        root: Json<'_>,
        path: &Path,
        patch: &[u8],
    ) -> Result<bool, Error> {
        let matches = path.select(root, &mut self.work)?;
        if matches.is_empty() {
            return self.create(root, path, patch).map(|()| !self.is_empty());
        }
        let overlap = order_if_overlapping(&Vec::from_iter(&matches)).is_some();
        // Outer values come first here, as in Redis.
        for found in &matches {
            if overlap {
                self.change_copy(root, found, |plan, old| plan.patch(old, Json::Text(patch)))?;
            } else {
                self.patch(found, Json::Text(patch))?;
            }
        }
        Ok(true)
    }

    fn patch(&mut self, old: &Match<'_>, patch: Json<'_>) -> Result<(), Error> {
        if patch.json_type() != JsonType::Object || old.value.json_type() != JsonType::Object {
            let value = self.without_nulls(patch, Vec::new())?;
            return self.replace(old, value);
        }
        self.work.spend(patch.cost())?;
        // Looking up each member of a large patch would take quadratic time, so one pass finds them all.
        let mut by_name = None;
        if patch.len() * old.value.cost() > LOOKUP_PASSES_MAX * old.value.text_len() {
            self.work.spend(old.value.text_len())?;
            by_name = Some(old.value.children().map(|it| (it.name, it)).collect::<HashMap<_, _>>());
        }
        for member in patch.children() {
            let child = match &by_name {
                Some(by_name) => by_name.get(member.name).copied(),
                None => {
                    self.work.spend(old.value.cost()).map(|()| old.value.member(member.name))?
                }
            };
            match (child, member.value.json_type()) {
                (Some(child), JsonType::Null) => self.remove(&old.descend(child)),
                (Some(child), _) => self.patch(&old.descend(child), member.value)?,
                (None, JsonType::Null) => {}
                (None, _) => {
                    let value = self.without_nulls(member.value, Vec::new())?;
                    self.add_member(old, member.name, &value)?;
                }
            }
        }
        Ok(())
    }

    /// Appends what a patch makes of a value that is no object.
    fn without_nulls(&mut self, patch: Json<'_>, mut out: Vec<u8>) -> Result<Vec<u8>, Error> {
        self.work.spend(patch.cost())?;
        if patch.json_type() != JsonType::Object {
            out.extend_from_slice(&patch.text());
            return Ok(out);
        }
        out.push(b'{');
        for member in patch.children().filter(|it| it.value.json_type() != JsonType::Null) {
            out.extend_from_slice(member.name);
            out.push(b':');
            out = self.without_nulls(member.value, out)?;
            out.push(b',');
        }
        close(&mut out, b'}');
        Ok(out)
    }
}
