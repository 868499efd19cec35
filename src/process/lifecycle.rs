//! Takes a process through its phases: loading, serving, draining and stopped (`state/lifecycle.rs`).

use super::options::Preset;
use super::plan::Plan;
use super::reload::{Reread, reload};
use super::signals::{Signals, Woken};
use super::systemd::Systemd;
use super::{readiness, safe_stop, snapshots};
use crate::cluster::{ClusterHandle, stop};
use crate::config::Setting;
use crate::logging;
use crate::server::{Running, Server};
use crate::state::Phase;
use std::pin::pin;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

enum Event {
    Ready,
    NodesEnded,
    /// A stop that was held back is safe now.
    MayStop,
    Stopped,
}

/// Runs until a signal or a client stops the first of the members, and then stops all. Returns whether none has failed
/// or lost keys.
pub(super) fn run(
    plan: &Plan,
    members: Vec<Running>,
    mut signals: Signals,
    reread: Reread<'_>,
    systemd: &Systemd,
) -> bool {
    let is_cut_short = serve(plan, &members[0], &mut signals, reread, systemd);
    // Without this thread, the members stop all the same.
    drop(std::thread::Builder::new().spawn(move || signals.exit_if_interrupted()));
    let at_stop = members[0].server.at_stop();
    logging::note_exit();
    let (mut is_well, mut is_kept) = (true, true);
    // The coordinator is stopped first, because its requests in flight still need the nodes.
    for running in members {
        let node = running.server.member().cloned();
        is_well &= snapshots::stop(running, at_stop);
        is_kept &= node.is_none_or(|node| has_kept_keys(&node));
    }
    if is_cut_short && !is_kept {
        tracing::warn!("second signal: keys that are not handed over yet are lost");
        is_well = false;
    }
    tracing::info!("stopped");
    is_well
}

/// Follows signals until the members are to stop. At the first stop signal, nodes of a cluster drain: they save their
/// keys or hand them over. Returns whether a second signal has cut that short.
fn serve(
    plan: &Plan,
    running: &Running,
    signals: &mut Signals,
    reread: Reread<'_>,
    systemd: &Systemd,
) -> bool {
    let (main, is_server) = (&running.server, plan.preset == Preset::Server);
    let mut ready = pin!(readiness::announce(plan, running));
    let mut may_stop = pin!(safe_stop::wait(main));
    let (mut is_ready, mut is_held, mut is_draining) = (false, false, false);
    // Such a server may wait for other machines, which are started only after systemd has heard of this one.
    if is_server && !plan.join.is_empty() {
        systemd.started(main);
    }
    loop {
        let woken = signals.wait(async {
            tokio::select! {
                () = &mut ready, if !is_ready => Event::Ready,
                () = nodes_ended(main), if is_server && !is_draining => Event::NodesEnded,
                () = &mut may_stop, if is_held && !is_draining => Event::MayStop,
                () = main.stopped() => Event::Stopped,
            }
        });
        let cluster_stop = main.cluster_handle().and_then(|cluster| cluster.stop.phase());
        let has_failed = cluster_stop == Some(stop::Phase::Failed);
        let (cause, options) = match woken {
            Woken::By(Event::Ready) => {
                is_ready = true;
                systemd.started(main);
                continue;
            }
            // After a stop of the cluster, the coordinator ends by itself.
            Woken::By(Event::NodesEnded) if cluster_stop.is_some() && !has_failed => {
                is_draining = true;
                continue;
            }
            Woken::By(Event::NodesEnded | Event::Stopped) => return false,
            Woken::Reload => {
                reload(reread, main);
                continue;
            }
            Woken::Stop { options: Setting::ShutdownOnSigterm, .. }
                if is_server
                    && main.phase() != Phase::Loading
                    && !is_held
                    && !is_draining
                    && main.config.is_yes(Setting::StopWhenSafe) =>
            {
                logging::unhush();
                is_held = true;
                continue;
            }
            Woken::By(Event::MayStop) => ("SIGTERM", Setting::ShutdownOnSigterm),
            Woken::Stop { cause, options } => (cause, options),
        };
        logging::unhush();
        tracing::info!("{cause}: stopping");
        snapshots::note_signal(main, options);
        // After a failed save, the next signal tries once more.
        let saves = (!is_draining || has_failed) && main.stop_with_nodes(is_draining);
        if !saves && (is_draining || !main.leave()) {
            return is_draining;
        }
        is_draining = true;
    }
}

/// Waits until all nodes of a server have left, or one has failed. The coordinator ends with them.
async fn nodes_ended(coordinator: &Server) {
    let nodes = coordinator.process.nodes();
    let has_broken = |node: &Server| {
        node.has_failed()
            && node.member().is_some_and(|it| !it.is_draining() && !it.is_ending.load(Relaxed))
    };
    while !coordinator.process.have_nodes_ended() && !nodes.iter().any(|node| has_broken(node)) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    logging::unhush();
}

/// Returns whether a node that has ended has saved its keys, or had none of its own.
fn has_kept_keys(node: &ClusterHandle) -> bool {
    node.stop.has_saved.load(SeqCst) || node.view().table.number(node.id).is_none()
}
