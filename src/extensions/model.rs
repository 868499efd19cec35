//! Checks that hold for any input, for the fuzzer and for seeded tests.

#![allow(clippy::unwrap_used, reason = "a failed check is meant to panic")]

use super::json::{Condition, Document, Json, Layout, Path, Plan, Work, outermost, parse};
use super::{Extension, Field, TYPES};

/// Takes three lines as a document, a path and a value. The parser must agree with serde_json's tree, and the path
/// must find and change the same in the document's text as in its tree.
#[cfg_attr(test, allow(unreachable_pub, reason = "the fuzzer's build exports it"))]
pub fn check_json(input: &[u8]) {
    let mut lines = input.splitn(3, |&byte| byte == b'\n');
    let [json, path, value] = [(); 3].map(|()| lines.next().unwrap_or(b"0"));
    let (path, Ok(text)) = (Path::parse(path), parse(json)) else { return };
    let reference = |json| serde_json::from_slice::<serde_json::Value>(json).unwrap().to_string();
    assert_eq!(
        reference(&text),
        reference(json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json))
    );
    let layout = Layout { indent: b"\t", newline: b"\r\n", space: b" " };
    assert_eq!(parse(&layout.apply(text.clone(), usize::MAX).unwrap()).unwrap(), text);
    let (Ok(path), Ok(value)) = (path, parse(value)) else { return };
    for write in ["set", "merge", "remove"] {
        let results =
            [Document::Text(text[..].into()), Document::new(&text)].map(|mut document| {
                let (root, mut plan) = (document.root(), Plan::new(Work::for_bytes(0)));
                match write {
                    "set" => plan.set(root, &path, &value, Condition::Always).ok()?,
                    "merge" => _ = plan.merge(root, &path, &value).ok()?,
                    _ if path.is_root() => {}
                    _ => outermost(path.select(root, &mut plan.work).ok()?)
                        .iter()
                        .for_each(|it| plan.remove(it)),
                }
                let most = text.len() + plan.growth(root).ok()?;
                plan.apply(&mut document);
                let changed = document.root().text().into_owned();
                assert!(changed.len() <= most && parse(&changed).unwrap() == changed);
                check_lookups(document.root());
                Some(changed)
            });
        // The work differs, so one of the two may be refused.
        assert!(results.contains(&None) || results[0] == results[1], "{write}");
    }
}

/// Checks that each child of a tree is found by its position and by its name.
pub(super) fn check_lookups(value: Json<'_>) {
    if let Json::Tree(_) = value {
        assert_eq!((value.len(), value.text_len()), (value.children().count(), value.text().len()));
        for child in value.children() {
            assert_eq!(value.child(child.position).unwrap().value.text(), child.value.text());
            assert!(
                child.name.is_empty()
                    || value.member(child.name).unwrap().position == child.position
            );
            check_lookups(child.value);
        }
    }
}

/// Takes any bytes as a portion of each type, and as the only field of an RDB file.
#[cfg_attr(test, allow(unreachable_pub, reason = "the fuzzer's build exports it"))]
pub fn check_stored(bytes: &[u8]) {
    for registered in TYPES {
        let mut assembler = (registered.assemble)();
        let assembled = assembler.add(bytes).and_then(|()| assembler.finish());
        let loaded =
            (0..6).map(|version| (registered.load)(version, &[Field::String(bytes.into())]));
        loaded.chain([assembled]).flatten().for_each(|value| check_portions(&*value));
    }
}

fn encoded(value: &dyn Extension) -> Vec<u8> {
    let mut bytes = Vec::new();
    assert!(!value.write_portion(&mut bytes, &mut 0, usize::MAX));
    bytes
}

/// Checks that a value arrives in small portions as it is, and can be freed.
pub(super) fn check_portions(value: &dyn Extension) {
    let (mut assembler, mut cursor, mut has_more) = ((value.extension_type().assemble)(), 0, true);
    while has_more {
        let mut portion = Vec::new();
        has_more = value.write_portion(&mut portion, &mut cursor, 37);
        assembler.add(&portion).unwrap();
    }
    let mut arrived = assembler.finish().unwrap();
    assert_eq!(encoded(&*arrived), encoded(value));
    while arrived.free_slice() {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::extensions::bloom::{Filter, Shape};

    #[test]
    fn types_have_the_numbers_of_their_places() {
        assert!(TYPES.len() <= 16);
        assert!(TYPES.iter().zip(0..).all(|(it, place)| it.number == place && it.name.len() == 9));
    }

    #[test]
    fn a_filter_keeps_its_items_and_its_error_rate_while_it_grows() {
        let mut filter = Filter::new(Shape::default()).unwrap();
        let copy = filter.clone();
        for item in (0..100_000_u32).map(u32::to_le_bytes) {
            let expected = filter.heap_bytes() + filter.growth([&item[..]].into_iter());
            filter.add(&item).unwrap();
            assert_eq!(filter.heap_bytes(), expected);
        }
        let found = |filter: &Filter, items: std::ops::Range<u32>| {
            items.filter(|it| filter.contains(&it.to_le_bytes())).count()
        };
        assert_eq!((found(&filter, 0..100_000), found(&copy, 0..100_000)), (100_000, 0));
        assert!(found(&filter, 100_000..200_000) < 1500);
        check_portions(&filter);
    }

    #[test]
    fn damaged_values_are_refused_or_usable() {
        let mut filter = Filter::new(Shape { capacity: 2, ..Shape::default() }).unwrap();
        (0..5).for_each(|item| _ = filter.add(&[item]));
        let cbor =
            b"\xa3\x61a\xd8\x54\x44\x00\x3e\x00\xc1\x61b\x83\xf6\x38\x63\xf9\x3c\x00\x61c\xf5";
        for intact in [encoded(&filter), cbor.to_vec()] {
            for bit in 0..8 * intact.len() {
                let mut bytes = intact.clone();
                bytes[bit / 8] ^= 1 << (bit % 8);
                check_stored(&bytes);
                check_stored(&intact[..bit / 8]);
                if let Ok(mut filter) = Filter::read_header(&mut &bytes[..]) {
                    assert!(
                        (0..9).all(|item| filter.add(&[item]).is_err() || filter.contains(&[item]))
                    );
                }
            }
        }
    }
}
