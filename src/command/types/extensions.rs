//! What the commands of all registered types share.

use crate::command::row::Context;
use crate::extensions::Extension;
use crate::resp::Error;
use crate::store::{AnyObject, Leaves};

/// Sets a key, which expires at `expires_at` unless that is 0. The caller has made room.
pub(super) fn put(
    cx: &mut Context<'_, '_>,
    key: &[u8],
    value: impl Extension,
    expires_at: u64,
) -> Result<(), Error> {
    let object = AnyObject::Extension(Box::new(value));
    Ok(cx.keyspace.put_any(key, object, expires_at)?)
}

/// Makes room for a value to grow by more than the size of the request. That may evict the key itself.
pub(super) fn make_room(cx: &mut Context<'_, '_>, key: &[u8], bytes: usize) -> Result<(), Error> {
    // The writes of a script are not refused for a full cache, but this one would evict all keys in vain.
    if cx.keyspace.store().is_some_and(|store| !store.budget.could_hold(bytes)) {
        return Err(Error::OOM);
    }
    cx.keyspace.check_growth(key, bytes)?;
    Ok(cx.keyspace.make_room_for(key, Leaves::Changed, bytes)?)
}
