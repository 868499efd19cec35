//! Round trips through portions, the stored format, and damaged portions.

use super::*;
use crate::collections::samples::{KINDS, change, contents, filled};
use crate::collections::{Kind, Object};
use crate::dump::Limits;
use crate::store::AnyObject;

fn parts_of(value: OwnedValue) -> Vec<Vec<u8>> {
    let (mut portions, mut all, mut has_more) = (Portions::new(value), Vec::new(), true);
    while has_more {
        let mut out = b"before".to_vec();
        has_more = portions.next(&mut out);
        all.push(out.strip_prefix(b"before").unwrap().to_vec());
    }
    all
}

fn whole(object: &Object) -> Vec<u8> {
    let mut portion = Vec::new();
    append_part(&mut portion, ValueRef::Collection(object.as_ref()));
    portion
}

fn assemble(portions: &[impl AsRef<[u8]>], shift_ms: i64) -> Result<OwnedValue, Unreadable> {
    let mut assembly = Assembly::new(Limits::default(), shift_ms);
    portions.iter().try_for_each(|portion| assembly.add(portion.as_ref()))?;
    let bytes = assembly.bytes();
    assembly.finish().inspect(|value| assert_eq!(value.bytes(), bytes))
}

fn object_of(portions: &[impl AsRef<[u8]>], shift_ms: i64) -> Object {
    let OwnedValue::Object(AnyObject::Collection(object)) = assemble(portions, shift_ms).unwrap()
    else {
        panic!("a string")
    };
    object
}

/// Returns a value of each type.
fn values(len: u64) -> impl Iterator<Item = OwnedValue> {
    let objects =
        KINDS.into_iter().map(move |kind| OwnedValue::Object(filled(kind, len, 0).into()));
    objects.chain([OwnedValue::Str(vec![7; 30 * len as usize].into())])
}

#[test]
fn a_copy_has_the_same_contents_and_changes_in_the_same_way() {
    for kind in KINDS {
        for (len, changes) in [(1, 0), (60, 5), (1024, 0), (1025, 0), (6000, 0), (6000, 1000)] {
            let mut original = filled(kind, len, 0);
            (0..changes).for_each(|seed| change(&mut original, seed));
            let portions = parts_of(OwnedValue::Object(original.clone().into()));
            assert!(portions.iter().all(|portion| portion.len() < 2 * PORTION_BYTES));
            assert!(portions.len() > original.as_ref().len() / (2 * PORTION_ELEMENTS));
            let mut copy = object_of(&portions, 0);
            assert!(contents(&copy) == contents(&original), "{kind:?} of {len}");
            assert!(contents(&copy) == contents(&object_of(&[whole(&original)], 0)));
            for seed in 5000..5200 {
                change(&mut original, seed);
                change(&mut copy, seed);
            }
            assert!(contents(&copy) == contents(&original), "{kind:?} of {len}");
        }
    }
}

#[test]
fn elements_may_be_larger_than_a_part() {
    for kind in KINDS {
        let original = filled(kind, 40, 2 * PORTION_BYTES);
        let portions = parts_of(OwnedValue::Object(original.clone().into()));
        assert!(portions.len() > 10);
        assert!(contents(&object_of(&portions, 0)) == contents(&original), "{kind:?}");
    }
}

#[test]
fn small_collections_keep_their_order() {
    for kind in [Kind::List, Kind::Set, Kind::Hash, Kind::Zset] {
        let original = filled(kind, 40, 0);
        let packed = original.as_ref().packed().unwrap();
        assert_eq!(object_of(&[whole(&original)], 0).as_ref().packed(), Some(packed));
    }
}

#[test]
fn only_a_stream_may_be_empty() {
    for kind in KINDS {
        assert_eq!(assemble(&[whole(&filled(kind, 0, 0))], 0).is_ok(), kind == Kind::Stream);
    }
}

#[test]
fn strings_arrive_without_spare_capacity() {
    for len in [0, 1, PORTION_BYTES, PORTION_BYTES + 1, 9 * PORTION_BYTES, 3_000_001] {
        let bytes: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        let portions = parts_of(OwnedValue::Str(bytes.clone().into()));
        assert_eq!(portions.len(), len.div_ceil(PORTION_BYTES).max(1));
        let Ok(OwnedValue::Str(copy)) = assemble(&portions, 5) else {
            panic!("no string of {len}")
        };
        assert!(copy == bytes);
        assert_eq!(Vec::from(copy).capacity(), len);
    }
}

#[test]
fn only_deadlines_of_fields_are_shifted() {
    let hash = [whole(&filled(Kind::Hash, 4, 0))];
    let shifted = |shift_ms| contents(&object_of(&hash, shift_ms))[1..].join(", ");
    assert_eq!(shifted(90), "0 0 Some(91), 1 1 None, 2 2 None, 3 3 Some(94)");
    assert_eq!(shifted(-2), "0 0 Some(1), 1 1 None, 2 2 None, 3 3 Some(2)");
    let stream = filled(Kind::Stream, 4, 0);
    assert_eq!(contents(&object_of(&[whole(&stream)], 90)), contents(&stream));
}

/// Snapshots have such portions.
#[test]
fn the_stored_format_is_read() {
    let cases: [(&[&[u8]], &str); 5] = [
        (&[b"\x81\0\x01a", b"\x01\x01\xc0\x07"], "quicklist of 2, a, 7"),
        (&[b"\x42\0\xc0\x07"], "intset of 1, 7"),
        (&[b"\x03\0\x01a\x01b\x09\x01c\x01d\0"], "hashtable of 2, a b Some(9), c d None"),
        (&[b"\x04\0\x01a\0\0\0\0\0\0\0\x80"], "skiplist of 1, a -0.0"),
        (
            &[
                b"\x85\0\0\x05\x01\x01\x01f\x01a\x01\x01\0\x01b\x02\x01\x02\0\x01\x09",
                b"\x05\x01\x03\x01g\x06\0\x01\x02\x04\x01c\x08\0\x05\0\0\x01c\x07\x03",
            ],
            "stream of 2, 5-1 7-2 7-1 9, 5-1 f a, 6-0 f b, g 6-0 Some(2), c 8 None 1, 6-0 c 7 3",
        ),
    ];
    for (portions, expected) in cases {
        assert_eq!(contents(&object_of(portions, 0)).join(", "), expected);
    }
    for portions in [&[&b"\0\0abc"[..]][..], &[b"\x80\0\x03a", b"\0\x01bc"]] {
        assert!(matches!(assemble(portions, 0), Ok(OwnedValue::Str(bytes)) if bytes == "abc"));
    }
}

#[test]
fn missing_and_repeated_parts_are_noticed() {
    for portions in values(2500).map(parts_of) {
        for at in [0, 1, portions.len() - 1] {
            let (mut fewer, mut more) = (portions.clone(), portions.clone());
            more.insert(at, fewer.remove(at));
            assert_eq!(assemble(&fewer, 0).err(), Some(Unreadable::Content));
            assert_eq!(assemble(&more, 0).err(), Some(Unreadable::Content));
        }
    }
}

#[test]
fn a_value_beyond_the_limit_is_refused_for_good() {
    for portions in values(2500).map(parts_of) {
        let mut assembly = Assembly::new(Limits { bytes: 2000, ..Limits::default() }, 0);
        portions
            .iter()
            .for_each(|portion| assert_eq!(assembly.add(portion), Err(Unreadable::TooLarge)));
        assert_eq!(assembly.finish().err(), Some(Unreadable::TooLarge));
    }
}

#[test]
fn announced_lengths_are_not_allocated() {
    for start in [&b"\x80\0"[..], b"\x01\0", b"\x05\0\0\x01\x01"] {
        let mut portion = start.to_vec();
        number(&mut portion, 1 << 60);
        portion.extend_from_slice(b"\x01a");
        assert_eq!(assemble(&[portion], 0).err(), Some(Unreadable::Content));
    }
}

#[test]
fn a_damaged_part_is_refused_or_yields_a_sound_value() {
    let mut random = fastrand::Rng::with_seed(1);
    for portions in values(9).map(parts_of) {
        for seed in 0..3000 {
            let mut portion = portions[0].clone();
            let at = random.usize(..portion.len());
            match seed % 4 {
                0 => portion.truncate(at),
                1 => portion[at] = random.u8(..),
                2 => portion[at] = random.u8(..6),
                _ => _ = portion.splice(at..=at, *b"\x81\xff\xff\xff\xff\xff\xff\xff\xff"),
            }
            if let Ok(OwnedValue::Object(AnyObject::Collection(object))) =
                assemble(&[portion], random.i64(..))
            {
                assert_eq!(contents(&object_of(&[whole(&object)], 0)), contents(&object));
            }
        }
    }
}
