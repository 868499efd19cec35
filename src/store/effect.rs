//! The effect of a change on a value, which decides who is notified.

/// The effect of a change to a collection, or to a string in place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// Nothing was written.
    None,
    /// The state of a stream has changed, but not its entries: its groups, or its last id (XSETID). As in Redis, this
    /// does not concern clients that watch or track the key (WATCH, CLIENT TRACKING). But copies of the stream need it.
    State,
    /// The value was written. It may be the same as before, if Redis counts the command as a change: HSET, LSET.
    Value,
}

impl Effect {
    /// Returns the effect of a change that may have left the value as it was.
    pub(crate) fn of(is_changed: bool) -> Self {
        if is_changed { Effect::Value } else { Effect::None }
    }

    /// Returns the effect of a change that may have left the state of a stream as it was.
    pub(crate) fn of_state(is_changed: bool) -> Self {
        if is_changed { Effect::State } else { Effect::None }
    }
}

#[cfg(test)]
mod tests {
    use super::Effect;
    use crate::collections::stream::{BlockLimits, Id, NewId};
    use crate::collections::{List, Stream};
    use crate::store::{Listener, Policy, Store, Watch};
    use std::sync::{Arc, Mutex};

    /// Records what a listener is told: `value` or `state`, and the key.
    #[derive(Clone, Default)]
    struct Notified(Arc<Mutex<Vec<String>>>);

    impl Notified {
        fn note(&self, what: &str, key: &[u8]) {
            self.0.lock().unwrap().push(format!("{what} {}", String::from_utf8_lossy(key)));
        }
    }

    impl Listener for Notified {
        fn publish(&self, _: &[u8], _: &[u8]) {}
        fn invalidate(&self, _: u32, _: &[u8], _: u64) -> bool {
            false
        }
        fn tracks(&self, _: u32) -> bool {
            false
        }
        fn invalidate_all(&self, _: u32) {}
        fn changed(&self, _: Option<u8>, key: &[u8], _: u64) {
            self.note("value", key);
        }
        fn state_changed(&self, _: u8, key: &[u8]) {
            self.note("state", key);
        }
        fn lost(&self, _: u8, _: &[u8]) {}
        fn flushed(&self) {}
        fn replaced(&self, _: Option<u8>) {}
    }

    #[test]
    fn listeners_are_told_of_all_changes_and_watches_of_the_value_only() {
        let (store, notified) = (Store::new(0, Policy::NoEviction), Notified::default());
        let mut keyspace = store.lock_all(0, 1000);
        let push = |list: &mut List| list.push(crate::collections::End::Left, [&[0; 2000][..]]);
        keyspace.update(b"list", push).unwrap();
        let push = |list: &mut List| list.push(crate::collections::End::Left, [&b"element"[..]]);
        keyspace.update(b"short list", push).unwrap();
        let add = |stream: &mut Stream| {
            let limits = BlockLimits { entries: 100, bytes: 4096 };
            let fields = [&b"name"[..], b"value"].into_iter();
            stream.log.add(NewId::Exactly(Id::new(1, 1)), fields, 0, limits).unwrap();
        };
        keyspace.update(b"stream", add).unwrap();
        store.events.set_listener(notified.clone());
        store.events.want(crate::store::Interest::Prefixes, true);
        let changes = keyspace.stats().changes;
        for (effect, expected) in
            [(Effect::None, ""), (Effect::State, "state"), (Effect::Value, "value")]
        {
            for key in ["list", "short list", "stream"] {
                let watch = Arc::new(Watch::default());
                keyspace.watch(key.as_bytes(), &watch);
                let done = match key {
                    "stream" => keyspace.try_update(b"stream", |_: &mut Stream| ((), effect)),
                    _ => keyspace.try_update(key.as_bytes(), |_: &mut List| ((), effect)),
                };
                assert_eq!(done, Ok(()));
                assert_eq!(watch.is_touched(), effect == Effect::Value, "{key} {effect:?}");
                let notified = std::mem::take(&mut *notified.0.lock().unwrap());
                let expected = Some(expected).filter(|what| !what.is_empty());
                assert!(notified.into_iter().eq(expected.map(|what| format!("{what} {key}"))));
            }
        }
        assert_eq!(keyspace.stats().changes, changes + 6);
    }
}
