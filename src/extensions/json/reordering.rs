//! Removes members as Redis does, for an import: the last member of an object takes the place of a removed one.
//! Larder's own commands keep the order.

use super::select::Match;
use super::value::{Json, JsonType};
use std::borrow::Cow;

/// A child of an array or object. That of an array has an empty name.
struct Child<'a> {
    name: &'a [u8],
    text: Cow<'a, [u8]>,
}

fn children(value: Json<'_>) -> Vec<Child<'_>> {
    value.children().map(|it| Child { name: it.name, text: it.value.text() }).collect()
}

fn joined(is_object: bool, children: &[Child<'_>]) -> Vec<u8> {
    let (colon, [open, close]): (&[u8], _) = if is_object { (b":", b"{}") } else { (b"", b"[]") };
    let texts = Vec::from_iter(children.iter().map(|it| [it.name, colon, &it.text].concat()));
    [&[*open][..], &texts.join(&b','), &[*close]].concat()
}

/// Returns the text of a value in which `change` has replaced or removed the matches. These must be sorted, and lie
/// apart from each other within the value, which is at the given depth.
fn rewritten(
    value: Json<'_>,
    depth: usize,
    matches: &[Match<'_>],
    change: &dyn Fn(Json<'_>) -> Option<Vec<u8>>,
) -> Option<Vec<u8>> {
    if matches.first().is_some_and(|it| it.depth() == depth) {
        return change(value);
    }
    let (mut all, mut removed) = (children(value), Vec::new());
    for within in matches.chunk_by(|one, other| one.location[depth] == other.location[depth]) {
        let position = within[0].location[depth] as usize;
        match rewritten(value.child(position)?.value, depth + 1, within, change) {
            Some(text) => all[position].text = text.into(),
            None => removed.push(position),
        }
    }
    let is_object = value.json_type() == JsonType::Object;
    if is_object {
        // Redis removes several members in the order of their names.
        let mut names = Vec::from_iter(removed.into_iter().map(|position| all[position].name));
        names.sort_unstable();
        names.into_iter().for_each(|name| remove(&mut all, name));
    } else {
        let mut positions = 0..;
        all.retain(|_| positions.next().is_some_and(|it| removed.binary_search(&it).is_err()));
    }
    Some(joined(is_object, &all))
}

fn remove(members: &mut Vec<Child<'_>>, name: &[u8]) {
    if let Some(position) = members.iter().position(|it| it.name == name) {
        members.swap_remove(position);
    }
}

fn merged(old: Json<'_>, patch: Json<'_>) -> Vec<u8> {
    if patch.json_type() != JsonType::Object {
        return patch.text().into();
    }
    let mut members = if old.json_type() == JsonType::Object { children(old) } else { Vec::new() };
    for new in patch.children() {
        match members.iter_mut().find(|it| it.name == new.name) {
            _ if new.value.json_type() == JsonType::Null => remove(&mut members, new.name),
            Some(member) => member.text = merged(Json::Text(&member.text), new.value).into(),
            None => {
                let text = merged(Json::Text(b"null"), new.value).into();
                members.push(Child { name: new.name, text });
            }
        }
    }
    joined(true, &members)
}

/// Returns the text of a document after JSON.DEL. The matches are those of `outermost`, and do not include the root.
pub(crate) fn deleted_as_in_redis(root: Json<'_>, matches: &[Match<'_>]) -> Vec<u8> {
    rewritten(root, 0, matches, &|_| None).unwrap_or_default()
}

/// Returns the text of a document after JSON.MERGE, if there are matches and the patch is an object.
pub(crate) fn merged_as_in_redis(
    root: Json<'_>,
    matches: &[Match<'_>],
    patch: &[u8],
) -> Option<Vec<u8>> {
    let patch = Json::Text(patch);
    let removes = !matches.is_empty() && patch.json_type() == JsonType::Object;
    removes.then(|| rewritten(root, 0, matches, &|old| Some(merged(old, patch))))?
}
