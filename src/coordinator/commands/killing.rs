//! SCRIPT KILL and FUNCTION KILL. The script may run at this coordinator, at another one, or at a node.

use super::Retry;
use super::peers::{Answer, Task, ask, encoded, peers};
use crate::command::Found;
use crate::config::Setting;
use crate::coordinator::Coordinator;
use crate::coordinator::plan::Planned;
use crate::resp::{Args, ErrorCode};
use crate::server::{Call, Outcome};
use crate::state::Atomicity;
use std::time::Duration;
use tokio::task::JoinSet;

impl Coordinator {
    pub(super) fn kill_script(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        let task = match Retry::take(call) {
            Some(Retry::Peers(task)) => Some(task),
            Some(other) => {
                other.keep(call);
                None
            }
            // A coordinator that passes the request on asks all others itself.
            None if call.session.is_internal() || !call.server.scripts.pool.slow().is_empty() => {
                return self.run_plan(call, found, args, call.started, Ok(Planned::Local));
            }
            None => ask_others(call, args),
        };
        let answers = match task.map(|task| task.result(call, Retry::Peers)).transpose() {
            Ok(answers) => answers.unwrap_or_default(),
            Err(outcome) => return outcome,
        };
        let killed = answers.iter().find(|answer| answer.reply.starts_with(b"+"));
        let busy =
            || answers.iter().find(|it| ErrorCode::of_reply(&it.reply) == Some(ErrorCode::Busy));
        let Some(answer) = killed.or_else(busy) else {
            return self.distribute(call, found, args);
        };
        call.answer(|_, reply| {
            reply.out.extend(&answer.reply);
            Ok(())
        })
    }
}

/// Asks the other coordinators, if any may run scripts. Those that do not answer are left out.
fn ask_others(call: &Call<'_>, args: Args<'_>) -> Option<Task<Vec<Answer>>> {
    let server = call.server;
    let cluster = server.cluster_handle().filter(|_| server.atomicity() != Atomicity::Node)?;
    let patience = Duration::from_millis(server.config.number_of(Setting::BackendTimeoutMs));
    let mut asked = JoinSet::new();
    for peer in peers(cluster).filter(|peers| !peers.is_empty())? {
        let (cluster, request) = (cluster.clone(), encoded(args));
        asked.spawn_local(async move { ask(&cluster, &peer, &request, patience).await });
    }
    Some(Task::spawn(
        call,
        async move { Ok(asked.join_all().await.into_iter().flatten().collect()) },
    ))
}
