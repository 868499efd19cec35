//! JSON.MSET, which sets all of its values or none. The nodes first check their shares, so no document has to move.

use super::nodes::{BATCH, Nodes};
use crate::coordinator::transaction::attempt::Halt;
use crate::resp::raw::encode_error;
use crate::resp::{Args, ArgsBuf, Error};
use bytes::Bytes;
use std::collections::BTreeMap;

pub(super) async fn set_all(nodes: &mut Nodes<'_>, args: Args<'_>) -> Result<Bytes, Halt> {
    if args.len() % 3 != 1 {
        return Ok(encode_error(&Error::arity("json.mset")));
    }
    // A change may depend on an earlier one of the same key, so those stay together.
    let mut by_key = BTreeMap::<_, Vec<&[u8]>>::new();
    for at in (1..args.len()).step_by(3) {
        by_key.entry(args.at(at)).or_default().extend(args.from(at).take(3));
    }
    let shares = Vec::from_iter(by_key.into_values());
    for batch in shares.chunks(BATCH) {
        for share in batch {
            let check = [&[&b"LARDER"[..], b"CHECK-JSON"], &share[..]].concat();
            nodes.send(ArgsBuf::build(&check).args()).await?;
        }
        if let Some(error) =
            nodes.attempt.replies().await?.into_iter().find(|it| it.starts_with(b"-"))
        {
            return Ok(error);
        }
    }
    for share in shares {
        nodes.write(&[&[&b"JSON.MSET"[..]], &share[..]].concat(), "").await?;
    }
    Ok(Bytes::from("+OK\r\n"))
}
