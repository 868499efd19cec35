//! Tests with payloads of redis-server, random payloads, and round trips.

use super::*;
use crate::collections::Object;
use crate::collections::hash::Entry;
use crate::collections::stream::Id;
use crate::collections::{Collection, End, Hash, List, Set, Zset};
use crate::store::Str;
use crate::store::ValueRef;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Returns a value as text; unordered elements are sorted.
fn shown(decoded: &OwnedValue) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut elements: Vec<String> = match decoded.value() {
        ValueRef::Str(bytes) => return text(&bytes),
        ValueRef::Collection(Collection::List(list)) => {
            return list.iter(0..list.len()).map(text).collect::<Vec<_>>().join(" ");
        }
        ValueRef::Collection(Collection::Set(set)) => set.iter().map(text).collect(),
        ValueRef::Collection(Collection::Hash(hash)) => {
            let time = |entry: &Entry<'_>| {
                entry.expires_at.map_or_else(String::new, |time| format!("@{time}"))
            };
            let fields = hash.iter(0);
            fields.map(|e| format!("{}:{}{}", text(e.field), text(e.value), time(&e))).collect()
        }
        ValueRef::Collection(Collection::Zset(zset)) => {
            let members = zset.iter(0..zset.len());
            members.map(|(member, score)| format!("{}:{score:?}", text(member))).collect()
        }
        ValueRef::Collection(Collection::Stream(stream)) => {
            let entries = stream.log.range(Id::ZERO, Id::MAX);
            return entries.map(|entry| entry.id.to_string()).collect::<Vec<_>>().join(" ");
        }
        ValueRef::Extension(_) => panic!("neither a string nor a collection"),
    };
    elements.sort();
    elements.join(" ")
}

fn decoded(payload: &[u8]) -> Result<OwnedValue, Unreadable> {
    Ok(decode_or_explain(payload, Limits::default())?)
}

fn encode(value: ValueRef<'_>) -> Vec<u8> {
    encode_as(value, StreamFormat::Old).0
}

fn owned(collection: Object) -> OwnedValue {
    OwnedValue::Object(AnyObject::Collection(collection))
}

/// Written by redis-server 7.0.15; those of version 6 are in older formats, which 7.0.15 can read.
const PAYLOADS: &[(&[u8], &str)] = &[
        (b"\x00\x05hello\n\x00cr\xdfve4 \n", "hello"),
        (b"\x00\xc0\xfb\n\x00I\xc4\xc6\xf4\xd7&?h", "-5"),
        (b"\x00\xc1,\x01\n\x00\x95Ba\xf2e\x82\\\x10", "300"),
        (b"\x00\xc2\xff\xff\xff\x7f\n\x00,t\xe5\x9e\xe0.\xad\xa1", "2147483647"),
        (b"\x00\x0b12345678901\n\x000NR\xd7'\x17e\x10", "12345678901"),
        (b"\x00\xc3\n@P\x02aba\xe0B\x01\x01ab\n\x00\x94\x9d_\x0e\xb1\xde\xa4E", "abababababababababababababababababababababababababababababababababababababababab"),
        (
            b"\x12\x01\x02\xc3@A@\x80\x1f\x80\x00\x00\x00\r\x00\x81a\x02\x01\x01\xdf\xff\x02\x7f\x01\xc0\x80\x02\xcf\xff\
              \x02\xf1\xff\xef\x03\xf2@\x9c\x00\x04\xf2\x04\x00\x00\x80\x04\xf3 \x04\x06\x00\x05\xf4\x00^\xd0\xb2 -\x04\
              \x00\t\xe0Fx\xe0<\x00\x03H\x80\x01\xff\n\x00\xd6c\xcf0\x08\xc5?t",
            "a 1 -1 127 128 4095 -4097 40000 -8388608 8388608 3000000000 xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx ",
        ),
        (
            b"\x12\x03\x02\r\r\x00\x00\x00\x02\x00\x81a\x02\x81b\x02\xff\x02\r\r\x00\x00\x00\x02\x00\x81c\x02\x81d\x02\
              \xff\x02\t\t\x00\x00\x00\x01\x00\x05\x01\xff\n\x00\xca.\x8f\xe0\xc61\x03\xf4",
            "a b c d 5",
        ),
        (
            b"\n@||\0\0\0y\0\0\0\x0b\0\0\x01a\x03\xfd\x02\xf1\x02\xfe\xfb\x03\xfed\x03\xc0\xd4\xfe\x04\xf0p\x11\x01\x05\
              \xd0\xc0\xabv\xff\x06\xe0\0\0\0\0\0\x01\0\0\n@Fxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx\
              xxxxxxxxxxxI\0\xff\x06\0\xc510\xbe\"\xa8y\xa7",
            "a 12 0 -5 100 -300 70000 -9000000 1099511627776 xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx ",
        ),
        (
            b"\x0e\x02\x10\x10\0\0\0\r\0\0\0\x02\0\0\x01a\x03\xf2\xff\x0f\x0f\0\0\0\n\0\0\0\x01\0\0\xc0,\x01\xff\x06\0AS\
              \xb7\x955\x90~\xc4",
            "a 1 300",
        ),
        (
            b"\x0b\x0e\x02\x00\x00\x00\x03\x00\x00\x00\xd4\xfe\x01\x00\x02\x00\n\x00\xbd\xdd\x00F\xb3\x8d\xe8\x1d",
            "-300 1 2",
        ),
        (b"\x02\x03\x01a\xc0\x03\x01b\n\x00\xea\xa4\x1f\xfd\xe2\x98\x1e\xe0", "3 a b"),
        (
            b"\x10\x12\x12\x00\x00\x00\x04\x00\x81f\x02\x81v\x02\x81n\x02\x05\x01\xff\n\x00\x84\x90\x93\x9fW\xb4\xf3\
              \xc2",
            "f:v n:5",
        ),
        (
            b"\x11\xc39@A\x1fA\x00\x00\x00\n\x00\x81c\x02\x84-inf\x05\x81a\x02\x01\x01\x81b\x02\x832.5\x04\x81e\x02\
              \x97\x021.0\xe0\x05\x00\n1e+300\x18\x81d\x02\x83 0\x01\x04\xff\n\x00\xb8\x93\x81l\x88\xff\xc8D",
            "a:1.0 b:2.5 c:-inf d:inf e:1e300",
        ),
        (
            b"\x0c!!\0\0\0\x1b\0\0\0\x06\0\0\x01a\x03\x04-inf\x06\x01b\x03\xf2\x02\x01c\x03\x032.5\xff\x06\0\xcf\x02\x0c\\\
              \x9f\xacx\x06",
            "a:-inf b:1.0 c:2.5",
        ),
        (
            b"\r\x16\x16\0\0\0\x12\0\0\0\x04\0\0\x01f\x03\xf2\x02\x01g\x03\x01v\xff\x06\0\rSZ\x85\x1d\xb2)\x05",
            "f:1 g:v",
        ),
        (
            b"\x03\x04\x01a\x011\x01b\x032.5\x01c\xff\x01d\xfe\x06\0\xa7\xce\xab+\x01\xa6O+",
            "a:1.0 b:2.5 c:-inf d:inf",
        ),
        // From redis-server 8.2.3.
        (
            b"\x19{\xd8\xc3,\xbb\x03\0\0\x1e\x1e\0\0\0\x06\0\x81f\x02\x01\x01\xf4{\xd8\xc3,\xbb\x03\0\0\t\x81g\x02\x81v\
              \x02\0\x01\xff\x0c\0\xfd\x89\xa4[\xcd\x14\xde?",
            "f:1@4102444800123 g:v",
        ),
        (
            b"\x18{\xd8\xc3,\xbb\x03\0\0\x03\0\x01e\xc0\x02Cm\x01g\x01v\x01\x01f\xc0\x01\x0c\0:\xfch\x0e\x0e\x84Gs",
            "e:2 f:1@4102444800123 g:v@4102444800999",
        ),
        (b"\x14\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff\x0c\0B\xe9i\x80P\xae\xcf\x88", "1 a"),
    ];

/// Returns a payload with a valid footer.
fn sealed(content: &[u8]) -> Vec<u8> {
    let signed = [content, &VERSION.to_le_bytes()].concat();
    let checksum = CRC.checksum(&signed).to_le_bytes();
    [&signed[..], &checksum].concat()
}

#[test]
fn payloads_of_redis_server() {
    for (payload, expected) in PAYLOADS {
        assert_eq!(decoded(payload).map(|value| shown(&value)).as_deref(), Ok(*expected));
    }
}

#[test]
fn strings_are_written_as_redis_server_does() {
    for (text, payload) in [
        (&b"hello"[..], &b"\x00\x05hello\n\x00cr\xdfve4 \n"[..]),
        (b"-5", b"\x00\xc0\xfb\n\x00I\xc4\xc6\xf4\xd7&?h"),
        (b"300", b"\x00\xc1,\x01\n\x00\x95Ba\xf2e\x82\\\x10"),
        (b"2147483647", b"\x00\xc2\xff\xff\xff\x7f\n\x00,t\xe5\x9e\xe0.\xad\xa1"),
    ] {
        assert_eq!(encode(ValueRef::Str(text.into())), payload);
    }
}

#[test]
fn large_sorted_sets_keep_negative_zeros() {
    let mut limits = Limits::default().zset;
    let most = std::mem::take(&mut limits.entries);
    let mut zset = Zset::new();
    for member in 0..=most {
        zset.update(member.to_string().as_bytes(), limits, |_| Some(-0.0));
    }
    let back = decoded(&encode(owned(Object::Zset(zset)).value())).unwrap();
    let ValueRef::Collection(Collection::Zset(back)) = back.value() else {
        panic!("no sorted set")
    };
    assert_eq!(back.len(), most + 1);
    assert!(back.iter(0..back.len()).all(|(_, score)| score.is_sign_negative()));
}

#[test]
fn what_is_damaged_or_unknown() {
    let good = encode(ValueRef::Str(Str::Slice(b"value")));
    for at in 0..good.len() {
        let mut damaged = good.clone();
        damaged[at] ^= 1;
        assert_eq!(decoded(&damaged).err(), Some(Unreadable::Footer));
        assert_eq!(decoded(&good[..at]).err(), Some(Unreadable::Footer));
    }
    for content in [&b""[..], b"\x00", b"\x00\x05four", b"\x00\xc4", b"\x08", b"\x06", b"\xff"] {
        assert_eq!(decoded(&sealed(content)).err(), Some(Unreadable::Content), "{content:?}");
    }
}

/// Strings, some of them integers, each with a number.
fn elements() -> impl Strategy<Value = BTreeMap<Vec<u8>, i64>> {
    let element = prop_oneof![
        any::<Vec<u8>>(),
        any::<i64>().prop_map(|number| number.to_string().into_bytes()),
        any::<i16>().prop_map(|number| number.to_string().into_bytes()),
        (0..70_000usize).prop_map(|len| vec![b'x'; len]),
    ];
    prop::collection::btree_map(element, any::<i64>(), 1..40)
}

/// Returns a value of each type with these elements.
fn values(elements: &BTreeMap<Vec<u8>, i64>) -> Vec<OwnedValue> {
    let limits = Limits::default();
    let (mut list, mut set) = (List::new(), Set::new());
    let (mut hash, mut expiring, mut zset) = (Hash::new(), Hash::new(), Zset::new());
    for (element, number) in elements {
        list.push(End::Right, [&element[..]]);
        set.add(element, limits.intset);
        let text = number.to_string();
        let entry = Entry { field: element, value: text.as_bytes(), expires_at: None };
        hash.set(entry, 0, limits.hash);
        let expires_at = Some(number.unsigned_abs() >> 16).filter(|time| time % 2 == 1);
        expiring.set(Entry { expires_at, ..entry }, 0, limits.hash);
        zset.update(element, limits.zset, |_| Some(f64::from_bits(*number as u64)));
    }
    let string = elements.keys().next().cloned().unwrap_or_default();
    let collections =
        [Object::List(list), Object::Set(set), Object::Hash(hash), Object::Hash(expiring)];
    let mut values: Vec<OwnedValue> = collections.into_iter().map(owned).collect();
    values.push(OwnedValue::Str(string.into()));
    if !zset.as_ref().is_empty() {
        values.push(owned(Object::Zset(zset)));
    }
    values
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn what_is_written_reads_back(elements in elements()) {
        for value in values(&elements) {
            let back = decoded(&encode(value.value())).expect("a valid payload");
            prop_assert_eq!(shown(&back), shown(&value));
        }
    }
}

proptest! {
    /// Nothing panics, and no memory is allocated for lengths that the payload only claims.
    #[test]
    fn any_content(kind in 0..30u8, mut content: Vec<u8>) {
        content.insert(0, kind);
        if let Ok(value) = decoded(&sealed(&content)) {
            prop_assert!(value.bytes() <= 100 * content.len() + 1000);
        }
    }

    /// The same for damaged versions of valid payloads.
    #[test]
    fn changed_content(which: prop::sample::Index, changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4)) {
        let (payload, _) = which.get(PAYLOADS);
        let mut content = payload[..payload.len() - 10].to_vec();
        for (at, byte) in changes {
            let at = at.index(content.len());
            content[at] = byte;
        }
        if let Ok(value) = decoded(&sealed(&content)) {
            prop_assert!(value.bytes() <= 100 * content.len() + 1000);
        }
    }
}
