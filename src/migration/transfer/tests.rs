//! When slots can be handed over.

use super::*;

#[test]
fn slots_are_not_ready_while_there_is_no_memory_for_a_key() {
    let (mut rest, now) = (Backlog::default(), Instant::now());
    for (is_full, at_ms) in [(true, 0), (true, 2900), (false, 2950), (true, 3000)] {
        rest.note_room(is_full, now + Duration::from_millis(at_ms)).unwrap();
        assert_eq!(rest.obstacle().is_some(), is_full);
    }
    rest.note_room(true, now + Duration::from_secs(6)).unwrap_err();
}
