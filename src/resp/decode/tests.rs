//! Tests of the decoder: random requests and cuts, compared with the redis-protocol crate.

use super::*;
use bytes::BytesMut;
use proptest::prelude::*;
use redis_protocol::resp2::decode::decode_bytes_mut;
use redis_protocol::resp2::types::BytesFrame;

const LIMITS: Limits = Limits { bulk_max: 512 << 20, authenticated: true };

fn decode_all(pieces: &[&[u8]]) -> Result<Requests, ProtocolError> {
    let (mut decoder, mut buf, mut requests) = (Decoder::default(), Vec::new(), Vec::new());
    for piece in pieces {
        buf.extend_from_slice(piece);
        // Two at a time: the arguments of the first must stay valid after the second is decoded.
        let mut found = Vec::new();
        let mut at = 0;
        while let Some(decoded) = decoder.decode(&buf[at..], LIMITS)? {
            at += decoded.length;
            found.push((at - decoded.length, decoded));
            if found.len() == 2 {
                take(&mut requests, &decoder, &buf, &mut found);
                decoder.forget();
            }
        }
        take(&mut requests, &decoder, &buf, &mut found);
        decoder.forget();
        buf.drain(..at);
    }
    Ok(requests)
}

type Requests = Vec<Vec<Vec<u8>>>;

fn take(requests: &mut Requests, decoder: &Decoder, buf: &[u8], found: &mut Vec<(usize, Decoded)>) {
    for (start, decoded) in found.drain(..) {
        let args = decoder.args(&buf[start..], &decoded);
        requests.push(args.from(0).map(<[u8]>::to_vec).collect());
    }
}

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect()
}

#[test]
fn inline_requests_follow_the_quoting_rules() {
    let got = decode_all(&[b"SET k \"a\\x41\\n b\"\r\nset 'it\\'s' x\nping\r\n\r\n"]).unwrap();
    assert_eq!(got[0], [b"SET".to_vec(), b"k".to_vec(), b"aA\n b".to_vec()]);
    assert_eq!(got[1], [b"set".to_vec(), b"it's".to_vec(), b"x".to_vec()]);
    assert_eq!(got[2], words("ping"));
    assert!(got[3].is_empty());
    for bad in ["get \"a\r\n", "get 'a\r\n", "get \"a\"b\r\n"] {
        let error = decode_all(&[bad.as_bytes()]).unwrap_err();
        assert_eq!(error.0, b"unbalanced quotes in request");
    }
}

#[test]
fn typed_lines_follow_the_same_rules() {
    let split = |line: &str| split_words(line.as_bytes());
    assert_eq!(split("  set  a\tb \r\n"), Some(words("set a b")));
    assert_eq!(split(r#""\x00\xFf\"\\\q\xzz""#), Some(vec![b"\x00\xff\"\\qxzz".to_vec()]));
    assert_eq!(split(r#"pre"fix" '\n' """#), Some(vec![b"prefix".into(), br"\n".into(), vec![]]));
    for line in ["\"a\\", "'a'b", "get \"", "set k a\0b"] {
        assert_eq!(split(line), None, "{line}");
    }
}

#[test]
fn empty_requests_are_passed_over() {
    let got = decode_all(&[b"*0\r\n*-1\r\n*-5\r\n*1\r\n$4\r\nPING\r\n"]).unwrap();
    assert_eq!(got, [vec![], vec![], vec![], words("PING")]);
}

/// A request that begins like the previous one is decoded as any other, wherever it is split.
#[test]
fn a_repeated_head_changes_nothing() {
    let lines =
        ["GET a", "GET bc", "GET a b", "GET b a", "get a", "GET d", "GETX a", "PING", "PING"];
    let requests: Requests = lines.iter().map(|line| words(line)).collect();
    let mut wire = BytesMut::new();
    for request in &requests {
        crate::resp::args::encode(&mut wire, request.iter().map(Vec::as_slice));
    }
    for cut in 0..=wire.len() {
        assert_eq!(decode_all(&[&wire[..cut], &wire[cut..]]).unwrap(), requests, "{cut}");
    }
}

#[test]
fn says_whether_a_request_has_the_command_of_the_previous_one() {
    let mut decoder = Decoder::default();
    let mut is_alike = |request: &[u8], authenticated| {
        let limits = Limits { authenticated, ..LIMITS };
        decoder.decode(request, limits).unwrap().unwrap().is_alike
    };
    let (get, other) = (b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n", b"*2\r\n$3\r\nGET\r\n$2\r\nbc\r\n");
    assert!(!is_alike(get, true) && is_alike(other, true) && is_alike(get, true));
    assert!(!is_alike(b"*1\r\n$3\r\nGET\r\n", true), "another number of arguments");
    assert!(!is_alike(get, true) && !is_alike(b"GET a\r\n", true) && !is_alike(get, true));
    assert!(!is_alike(b"*0\r\n", true) && !is_alike(get, true), "a request without arguments");
    assert!(!is_alike(get, false), "the limits must be checked");
    let long = [b"*1\r\n$40\r\n", &[b'x'; 40][..], b"\r\n"].concat();
    assert!(!is_alike(&long, true) && !is_alike(&long, true), "too long to be remembered");
}

#[test]
fn limits_hold_before_authentication() {
    let limits = Limits { authenticated: false, ..LIMITS };
    let error = |bytes: &[u8]| Decoder::default().decode(bytes, limits).unwrap_err().0;
    assert_eq!(error(b"*11\r\n"), b"unauthenticated multibulk length");
    assert_eq!(error(b"*2\r\n$16385\r\n"), b"unauthenticated bulk length");
}

#[test]
fn says_how_much_of_a_large_value_is_missing() {
    let mut decoder = Decoder::default();
    let buf = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1000\r\nabc";
    assert_eq!(decoder.decode(buf, LIMITS), Ok(None));
    assert_eq!(decoder.expected(buf), Some(Expected { argument: 1000, missing: 1000 - 3 + 2 }));
}

proptest! {
    /// Valid requests, split anywhere, are decoded as by the crate `redis-protocol`.
    #[test]
    fn agrees_with_redis_protocol(
        requests in prop::collection::vec(
            prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 1..6), 1..6),
        cuts in prop::collection::vec(any::<prop::sample::Index>(), 0..8),
    ) {
        let mut wire = BytesMut::new();
        for request in &requests {
            crate::resp::args::encode(&mut wire, request.iter().map(Vec::as_slice));
        }
        let mut positions: Vec<usize> = cuts.iter().map(|cut| cut.index(wire.len() + 1)).collect();
        positions.extend([0, wire.len()]);
        positions.sort_unstable();
        let pieces: Vec<&[u8]> = positions.windows(2).map(|w| &wire[w[0]..w[1]]).collect();
        let ours = decode_all(&pieces).unwrap();

        let mut theirs = Vec::new();
        let mut rest = wire.clone();
        while let Some((BytesFrame::Array(items), ..)) = decode_bytes_mut(&mut rest).unwrap() {
            theirs.push(items.iter().map(|item| match item {
                BytesFrame::BulkString(bytes) => bytes.to_vec(),
                other => panic!("{other:?}"),
            }).collect::<Vec<_>>());
        }
        prop_assert_eq!(&ours, &theirs);
        prop_assert_eq!(ours, requests);
    }

    /// Random input never causes a panic, and the result does not depend on how it is split.
    #[test]
    fn garbage_is_answered_the_same_however_it_is_cut(
        bytes in prop::collection::vec(
            prop_oneof![Just(b'*'), Just(b'$'), Just(b'\r'), Just(b'\n'), Just(b'1'), Just(b'"'), any::<u8>()],
            0..60),
    ) {
        let whole = decode_all(&[&bytes]);
        let single: Vec<&[u8]> = bytes.chunks(1).collect();
        prop_assert_eq!(whole, decode_all(&single));
    }
}
