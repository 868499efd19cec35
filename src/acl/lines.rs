//! The stored lines of all users. A clone shares its memory with the original, so cloning, changing one user and finding
//! that change again take the same short time for ten users and for ten thousand.

use super::text::{DAMAGED, take_name};
use crate::resp::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;

const PARTS: usize = 256;

/// The lines of the users whose names have the same hash, by name.
type Part = Arc<BTreeMap<Vec<u8>, Arc<str>>>;

/// A line `user NAME rules` for each user. Files and messages have them as a list.
#[derive(Clone, Debug)]
pub(crate) struct Lines {
    parts: Arc<[Part; PARTS]>,
    bytes: usize,
}

/// A user whose line differs between two [`Lines`]. `None` stands for a user that does not exist.
pub(crate) struct Difference<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) before: Option<&'a str>,
    pub(crate) after: Option<&'a str>,
}

fn part_of(name: &[u8]) -> usize {
    rustc_hash::FxBuildHasher.hash_one(name) as usize % PARTS
}

impl Default for Lines {
    fn default() -> Self {
        let empty = Part::default();
        Lines { parts: Arc::new(std::array::from_fn(|_| empty.clone())), bytes: 0 }
    }
}

impl Lines {
    /// Reads stored lines. Only their names are checked.
    pub(crate) fn parse<'a>(lines: impl IntoIterator<Item = &'a str>) -> Result<Self, Error> {
        let mut all = Lines::default();
        for line in lines {
            all.set(&take_name(line).map_err(|_| DAMAGED)?.0, Some(line));
        }
        Ok(all)
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&str> {
        self.parts[part_of(name)].get(name).map(|line| &**line)
    }

    /// Sets the line of a user, or removes the user. Returns whether the user existed.
    pub(crate) fn set(&mut self, name: &[u8], line: Option<&str>) -> bool {
        if self.get(name) == line {
            return line.is_some();
        }
        let part = Arc::make_mut(&mut Arc::make_mut(&mut self.parts)[part_of(name)]);
        let before = match line {
            Some(line) => part.insert(name.to_vec(), line.into()),
            None => part.remove(name),
        };
        let size = |line: Option<&str>| line.map_or(0, |line| line.len() + 1);
        self.bytes = self.bytes + size(line) - size(before.as_deref());
        before.is_some()
    }

    /// Returns the size of [`Lines::text`].
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Returns the names and lines, in no order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &str)> {
        self.parts.iter().flat_map(|part| part.iter().map(|(name, line)| (&name[..], &**line)))
    }

    /// Returns the lines in the order of their names.
    fn sorted(&self) -> impl Iterator<Item = &str> {
        let mut all = Vec::from_iter(self.iter());
        all.sort_unstable();
        all.into_iter().map(|(_, line)| line)
    }

    /// Returns the text of an ACL file.
    pub(crate) fn text(&self) -> String {
        self.sorted().flat_map(|line| [line, "\n"]).collect()
    }

    /// Returns the users that were added, changed or removed since `base`.
    pub(crate) fn since<'a>(&'a self, base: &'a Lines) -> impl Iterator<Item = Difference<'a>> {
        let parts = base.parts.iter().zip(self.parts.iter());
        parts.filter(|(old, new)| !Arc::ptr_eq(old, new)).flat_map(|(old, new)| {
            let names = old.keys().chain(new.keys().filter(move |&name| !old.contains_key(name)));
            let all = names.map(move |name| {
                let [before, after] = [old, new].map(|part| part.get(name).map(|line| &**line));
                Difference { name, before, after }
            });
            all.filter(|it| it.before != it.after)
        })
    }
}

impl PartialEq for Lines {
    fn eq(&self, other: &Self) -> bool {
        self.since(other).next().is_none()
    }
}

impl Serialize for Lines {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.sorted())
    }
}

impl<'de> Deserialize<'de> for Lines {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let lines = Vec::<String>::deserialize(deserializer)?;
        Lines::parse(lines.iter().map(String::as_str)).map_err(|it| de::Error::custom(it.text()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_those_of_a_plain_map() {
        let (mut lines, mut model) = (Lines::default(), BTreeMap::new());
        let mut random = fastrand::Rng::with_seed(1);
        for round in 0..200 {
            let (base, earlier) = (lines.clone(), model.clone());
            for _ in 0..round % 20 {
                let name = format!("u{}", random.u32(..600));
                let line = random.bool().then(|| format!("user {name} ~{}", random.u8(..2)));
                let existed = match &line {
                    Some(line) => model.insert(name.clone(), line.clone()),
                    None => model.remove(&name),
                };
                assert_eq!(lines.set(name.as_bytes(), line.as_deref()), existed.is_some());
            }
            let mut patched = earlier.clone();
            for Difference { name, before, after } in lines.since(&base) {
                let name = String::from_utf8(name.to_vec()).unwrap();
                assert!(patched.remove(&name).as_deref() == before && before != after);
                patched.extend(after.map(|line| (name, line.to_owned())));
            }
            assert_eq!(patched, model);
            assert_eq!(lines == base, model == earlier);
            let text = String::from_iter(model.values().map(|line| format!("{line}\n")));
            assert_eq!((lines.text(), lines.bytes()), (text.clone(), text.len()));
            let json = serde_json::to_string(&lines).unwrap();
            assert_eq!(json, serde_json::to_string(&Vec::from_iter(text.lines())).unwrap());
            assert_eq!(serde_json::from_str::<Lines>(&json).unwrap(), lines);
        }
    }
}
