//! KEYS at one moment of all nodes, outside a transaction.
//!
//! Within a transaction, KEYS would keep all slots locked for its whole walk. So a transaction only has each node begin a
//! listing (`LARDER MOMENT`). The nodes then walk through their listings in slices, without locks (`LARDER LIST`).

use crate::command::{Found, MOMENT_LOST, lookup};
use crate::coordinator::Coordinator;
use crate::coordinator::link::class::Class;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::plan::transaction::Committed;
use crate::coordinator::plan::{Planned, Stop};
use crate::coordinator::router::Router;
use crate::coordinator::router::scheduler::member::{Condition, Mode, Work};
use crate::resp::raw::encode_error;
use crate::resp::{Args, ArgsBuf};
use crate::server::failure::Failure;
use crate::server::{Call, Client, Outcome};
use crate::stats::Timestamp;
use crate::task::spawn_local;
use bytes::Bytes;
use std::rc::Rc;
use std::sync::Arc;

/// After so many lost moments, KEYS runs within a transaction. A stream of flushes could otherwise starve it.
const MOMENTS_MAX: usize = 4;

impl Coordinator {
    /// Executes KEYS after the client's earlier requests, and before its later ones.
    pub(super) fn list_keys(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        if call.replies.borrow().waiting() > 0 {
            return Outcome::Wait;
        }
        let caller = Caller::reserve(call, found.id, args.payload_len(), false);
        let lister = Lister { router: self.router.clone(), origin: Self::origin(call), caller };
        let request = args.to_owned();
        spawn_local(async move {
            let reply = lister.list(found, request).await.unwrap_or_else(|it| it.encode());
            lister.caller.answer(&reply, Timestamp::now());
        });
        Outcome::UnderWay
    }
}

struct Lister {
    router: Rc<Router>,
    origin: (Arc<Client>, Mode),
    caller: Caller,
}

impl Lister {
    async fn list(&self, found: Found, request: ArgsBuf) -> Result<Bytes, Failure> {
        for _ in 0..MOMENTS_MAX {
            if let Some(reply) = self.list_at_moment(request.args().at(1)).await? {
                return Ok(reply);
            }
        }
        self.transact(found, request).await
    }

    /// Returns `None` if the moment is lost: by a flush, or because slots have other nodes now.
    async fn list_at_moment(&self, pattern: &[u8]) -> Result<Option<Bytes>, Failure> {
        let epoch = || self.router.routes().table().epoch();
        let (id, before) = (fastrand::i64(0..).to_string(), epoch());
        let moment = ArgsBuf::build(&[b"LARDER", b"MOMENT", id.as_bytes()]);
        let begun = self.transact(lookup(moment.args())?, moment).await?;
        if begun.starts_with(b"-") {
            return Ok(Some(begun));
        }
        let list = ArgsBuf::build(&[b"LARDER", b"LIST", id.as_bytes(), pattern]);
        let (found, db) = (lookup(list.args())?, self.origin.1.db);
        let (parts, join) = match self.router.plan(Class::Slow, found, db, list.args()) {
            Ok(Planned::Parts(parts, join)) => (parts, join),
            Ok(_) | Err(Stop::Wait | Stop::Fail(_)) => return Ok(None),
        };
        // A node that has left the table would not be asked. The others are asked anyway, which frees their listings.
        let is_same_table = epoch() == before;
        let reply = self.router.ask(&self.caller, Class::Slow, parts, join).await;
        Ok((is_same_table && reply != encode_error(&MOMENT_LOST)).then_some(reply))
    }

    /// Executes a request while all slots are locked.
    async fn transact(&self, found: Found, request: ArgsBuf) -> Result<Bytes, Failure> {
        let work = Work::Request(found, request);
        let committed = self.router.transact(self.origin.clone(), work, Condition::Connected);
        Ok(committed.await?.map(Committed::reply).unwrap_or_default())
    }
}
