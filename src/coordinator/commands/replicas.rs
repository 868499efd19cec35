//! WAIT at a coordinator. It does not know where a client has written, so it counts a standby only if all slots have
//! one. The owners must confirm that: the table may be out of date.

use crate::cluster::SLOTS;
use crate::command::Found;
use crate::coordinator::Coordinator;
use crate::coordinator::backend::reply::int;
use crate::coordinator::link::class::Class;
use crate::coordinator::plan::Planned;
use crate::coordinator::router::LinkChoice;
use crate::resp::{Args, ArgsBuf, Proto};
use crate::server::{Call, Outcome};
use crate::stats::Timestamp;

impl Coordinator {
    #[cold]
    pub(super) fn wait_for_standbys(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Outcome {
        let (router, since) = (self.router.shared(), call.started);
        let is_copied = move || Coordinator { router: router.clone() }.confirm_standbys();
        call.wait_for_replicas((found, args), is_copied)
            .unwrap_or_else(|| self.run_plan(call, found, args, since, Ok(Planned::Local)))
    }

    async fn confirm_standbys(self) -> bool {
        let table = self.router.routes().shared_table();
        let epoch = table.epoch().to_string();
        let request = ArgsBuf::build(&[b"LARDER", b"PROTECTED", epoch.as_bytes()]);
        let (proto, started) = (Proto::Resp2, Timestamp::now());
        let choice = LinkChoice { proto, class: Class::Fast, started, is_quiet: false };
        let mut slots = 0;
        for answer in
            self.ask_nodes(&self.router, choice, &request, |node| table.is_protected(node))
        {
            if let Ok(Ok(reply)) = answer.await {
                slots = int(&reply).unwrap_or(0).saturating_add(slots);
            }
        }
        slots == SLOTS as i64
    }
}
