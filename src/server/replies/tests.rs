//! Tests of the queue of replies.

use super::*;
use crate::resp::Error;

fn replies() -> Replies {
    Replies::new(Rc::default(), REPLY_BYTES_ASSUMED)
}

#[test]
fn replies_leave_in_the_order_of_the_requests() {
    let mut replies = replies();
    replies.writer().extend(b"0");
    let (one, two) = (replies.reserve(10, false), replies.reserve(10, false));
    replies.writer().extend(b"3");
    replies.writer().extend(b"4");
    let five = replies.reserve(10, false);
    replies.writer().extend(b"6");
    assert_eq!(replies.waiting(), 3);
    replies.fill(five, b"5");
    replies.fill(two, b"2");
    assert_eq!(replies.ready.take(), "0");
    replies.fill(one, b"1");
    assert_eq!(replies.ready.take(), "123456");
    assert_eq!((replies.waiting(), replies.expected_bytes()), (0, 0));
    replies.writer().extend(b"7");
    assert_eq!(replies.ready.take(), "7");
}

#[test]
fn replies_of_a_batch_leave_together() {
    let mut replies = replies();
    let (one, two) = (replies.reserve(10, false), replies.reserve(10, false));
    replies.end_batch();
    let three = replies.reserve(10, false);
    replies.end_batch();
    let woken = |replies: &Replies| replies.awaited.get() == 0;
    replies.fill(one, b"1");
    assert!(!woken(&replies));
    replies.fill(three, b"3");
    assert!(!woken(&replies));
    replies.fill(two, b"2");
    assert!(woken(&replies));
    assert_eq!(replies.ready.take(), "123");
    // Long replies do not wait.
    let (four, five) = (replies.reserve(10, false), replies.reserve(10, false));
    replies.end_batch();
    replies.fill(four, &[b'4'; TOGETHER_BYTES_MAX]);
    assert!(woken(&replies));
    replies.fill(five, b"5");
    assert!(woken(&replies) && replies.batches.is_empty());
}

#[test]
fn after_a_dropped_reply_the_next_one_is_expected_to_be_large() {
    let mut replies = replies();
    let one = replies.reserve(10, false);
    replies.expect_large();
    replies.fill(one, b"-ERR the reply is too large\r\n");
    assert!(replies.recent() >= REPLY_BYTES_MAX, "{}", replies.recent());
}

#[test]
fn replies_behind_a_missing_one_are_counted() {
    let mut replies = replies();
    let one = replies.reserve(10, false);
    replies.writer().extend(&[b'x'; 1000]);
    replies.writer().extend(&[b'x'; 1000]);
    assert_eq!(replies.bytes(), 2000);
    let two = replies.reserve(10, false);
    replies.writer().extend(&[b'x'; 500]);
    replies.fill(two, &[b'x'; 30]);
    let three = replies.reserve(10, false);
    replies.fill(three, &[b'x'; 7]);
    replies.writer().extend(&[b'x'; 3]);
    assert_eq!(replies.bytes(), 2540);
    replies.fill(one, b"1");
    assert_eq!((replies.bytes(), replies.early), (2541, 0));
    assert_eq!(replies.ready.take().len(), 2541);
}

#[test]
fn parts_of_a_reply_are_counted_until_it_is_whole_or_the_connection_closes() {
    let mut replies = replies();
    let (one, two) = (replies.reserve(10, false), replies.reserve(10, false));
    let idle = replies.held();
    for (place, length) in [(one, 1000), (two, 100_000)] {
        replies.keep_reply(place, 1, 2, Ok(vec![b'x'; length].into()));
    }
    let memory = 101_000 + 4 * size_of::<NodeReply>();
    assert_eq!((replies.held(), replies.waiting()), (idle + memory, 2));
    assert_eq!(replies.bytes(), 0, "nothing can be sent yet");
    replies.keep_reply(one, 0, 2, Err(Error::CLUSTER_DOWN.into()));
    let parts = replies.take_replies(one).unwrap();
    assert_eq!(parts[0], Err(Error::CLUSTER_DOWN.into()));
    assert_eq!(parts[1].as_ref().unwrap().len(), 1000);
    replies.fill(one, b"1");
    assert_eq!((replies.ready.take(), replies.waiting()), ("1".into(), 1));
    let held = replies.held();
    assert!((100_000..101_000).contains(&held), "{held}");
    replies.close();
    assert_eq!(replies.parts, 0);
    replies.keep_reply(two, 0, 2, Ok(Bytes::from_static(b"late")));
    assert_eq!((replies.take_replies(two), replies.parts), (None, 0));
}

#[test]
fn few_requests_are_at_nodes_until_their_replies_are_known_to_be_small() {
    let mut replies = replies();
    // Reserves slots as long as there is room, like a connection. Returns how many are open.
    let fill_window = |replies: &mut Replies, open: &mut Vec<u64>| {
        while replies.has_room(|| 1000) {
            open.push(replies.reserve(0, false));
        }
        open.len()
    };
    let mut open = Vec::new();
    let mut window = |replies: &mut Replies, reply: &[u8]| {
        let window = fill_window(replies, &mut open);
        open.drain(..).for_each(|place| replies.fill(place, reply));
        replies.ready = Output::default();
        window
    };
    assert_eq!(window(&mut replies, b"$1\r\nx\r\n"), 4);
    assert_eq!(window(&mut replies, b"$1\r\nx\r\n"), 64, "after four small ones");
    assert_eq!(
        window(&mut replies, b"$1\r\nx\r\n"),
        usize::from(UNSIZED_MAX),
        "however small they are"
    );
    assert_eq!(window(&mut replies, &[b'x'; 100_000]), usize::from(UNSIZED_MAX));
    assert_eq!(window(&mut replies, &vec![b'x'; 12 << 20]), 11);
    for _ in 0..3 {
        assert_eq!(window(&mut replies, &vec![b'x'; 12 << 20]), 1);
    }
    // Replies known to be short need no room, and do not affect the estimate.
    let short: Vec<u64> = (0..100).map(|_| replies.reserve(0, true)).collect();
    assert_eq!(replies.expected_bytes(), 0);
    short.into_iter().for_each(|place| replies.fill(place, b"+OK\r\n"));
    replies.ready = Output::default();
    assert_eq!(window(&mut replies, b"+x\r\n"), 1);
}

#[test]
fn replies_to_a_connection_that_is_over_are_dropped() {
    let mut replies = replies();
    let (one, two) = (replies.reserve(10, false), replies.reserve(10, false));
    replies.fill(two, b"2");
    replies.close();
    replies.fill(one, b"1");
    assert!(replies.ready.is_empty());
}

#[test]
fn muted_replies_are_thrown_away_but_keep_their_place() {
    let mut replies = replies();
    let one = replies.reserve(10, false);
    replies.muted = true;
    let two = replies.reserve(10, false);
    replies.writer().extend(b"3");
    replies.muted = false;
    let four = replies.reserve(10, false);
    for (place, reply) in [(four, b"4"), (two, b"2"), (one, b"1")] {
        replies.fill(place, reply);
    }
    assert_eq!(replies.ready.take(), "14");
}
