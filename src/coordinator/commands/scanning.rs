//! SCAN at a coordinator, outside a transaction. The client's later requests wait, or it could return what they write.

use crate::command::Found;
use crate::coordinator::Coordinator;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::plan::merge::Join;
use crate::coordinator::plan::{Part, Planned, Scan};
use crate::resp::Args;
use crate::server::{Call, Outcome};
use crate::state::colocation;
use crate::stats::Timestamp;
use crate::task::spawn_local;

impl Coordinator {
    /// Sends a call of SCAN to its first node, and then to as many as its COUNT needs.
    pub(super) fn scan(
        &self,
        call: &mut Call<'_>,
        (found, args): (Found, Args<'_>),
        parts: Vec<Part>,
        join: Join,
    ) -> Outcome {
        let (router, mut scan) = (self.router.clone(), Scan::new(call.server, args));
        let (db, class) = (call.session.db(), call.session.routing.link_class);
        let caller = Caller::reserve(call, found.id, args.payload_len(), false);
        let mut asked = router.ask(&caller, class, parts, join);
        spawn_local(async move {
            loop {
                let reply = asked.await;
                if !scan.add(reply, router.routes().table()) || colocation::hold().is_some() {
                    break;
                }
                let Ok(Planned::Parts(parts, join)) = router.plan(class, found, db, scan.request())
                else {
                    break;
                };
                asked = router.ask(&caller, class, parts, join);
            }
            caller.answer(&scan.reply(), Timestamp::now());
        });
        Outcome::UnderWay
    }
}
