//! Runs servers until a signal stops them.

use super::reload::{Reread, reload};
use super::systemd::Systemd;
use super::{addresses, machine, member, snapshots, uniform, warm};
use crate::cluster::ClusterHandle;
use crate::cluster::stop::Phase;
use crate::config::Setting;
use crate::logging::{self, say};
use crate::server::Running;
use anyhow::{Context, Result};
use std::pin::pin;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals within this time count once: a wrapper such as `timeout` signals both its child and its process group.
const REPEAT: Duration = Duration::from_secs(1);

/// When the last signal that counted has arrived.
#[derive(Default)]
struct LastSignal(Option<Instant>);

impl LastSignal {
    /// Notes a signal. Returns whether it only repeats the last one.
    fn is_repeated(&mut self) -> bool {
        let is_repeated = self.0.is_some_and(|last| last.elapsed() < REPEAT);
        if !is_repeated {
            self.0 = Some(Instant::now());
        }
        is_repeated
    }
}

/// The signals that stop or reload a server. They are caught even before the server reports that it is ready.
pub(super) struct Signals {
    runtime: tokio::runtime::Runtime,
    hangup: Signal,
    terminate: Signal,
    interrupt: Signal,
    last: LastSignal,
}

impl Signals {
    pub(super) fn catch() -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("cannot start a runtime")?;
        let (hangup, terminate, interrupt) = {
            let _entered = runtime.enter();
            // A snapshot beyond `ulimit -f` then fails like one on a full disk.
            drop(signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()))?);
            (
                signal(SignalKind::hangup())?,
                signal(SignalKind::terminate())?,
                signal(SignalKind::interrupt())?,
            )
        };
        Ok(Signals { runtime, hangup, terminate, interrupt, last: LastSignal::default() })
    }

    /// Reports when the servers are ready. Runs until a signal arrives or the main server stops, and then stops all
    /// servers. A node of a cluster gives its slots to others first, unless a second signal arrives. Returns whether no
    /// server has failed or was kept from that.
    pub(super) fn wait(
        mut self,
        role: &str,
        main: Running,
        others: Vec<Running>,
        reread: Reread<'_>,
        systemd: &Systemd,
    ) -> bool {
        let mut is_cut_short = false;
        self.runtime.block_on(async {
            let mut ready = pin!(announce_ready(role, &main, &others));
            let (mut is_ready, mut is_leaving) = (false, false);
            // It may wait for other machines.
            if role == "server" && !main.server.config.text_of(Setting::Join).is_empty() {
                systemd.started(&main.server);
            }
            loop {
                let (cause, options) = tokio::select! {
                    () = &mut ready, if !is_ready => {
                        is_ready = true;
                        systemd.started(&main.server);
                        continue;
                    }
                    _ = self.hangup.recv() => {
                        reload(reread, &main, &others);
                        continue;
                    }
                    _ = self.terminate.recv() => ("SIGTERM", Setting::ShutdownOnSigterm),
                    _ = self.interrupt.recv() => ("interrupted", Setting::ShutdownOnSigint),
                    () = main.server.stopped() => break,
                    () = machine::nodes_ended(&others), if role == "server" && !is_leaving => {
                        // After a stop of the cluster, the coordinator ends by itself.
                        if main.server.cluster_handle().is_some_and(|it| it.stop.phase().is_some_and(|it| it != Phase::Failed)) {
                            is_leaving = true;
                            continue;
                        }
                        break;
                    }
                };
                if self.last.is_repeated() {
                    continue;
                }
                logging::unhush();
                tracing::info!("{cause}: stopping");
                snapshots::note_signal(&main.server, options);
                let phase = main.server.cluster_handle().and_then(|cluster| cluster.stop.phase());
                // After a failed save, the next signal tries once more.
                if (!is_leaving || phase == Some(Phase::Failed))
                    && main.server.stop_with_nodes(is_leaving)
                {
                    is_leaving = true;
                    continue;
                }
                is_cut_short = is_leaving;
                if is_leaving || !main.server.leave() {
                    break;
                }
                is_leaving = true;
            }
        });
        // Without this thread, the servers stop all the same.
        drop(std::thread::Builder::new().spawn(move || self.exit_if_interrupted()));
        let at_stop = main.server.saves.at_stop();
        logging::note_exit();
        let (mut is_well, mut is_kept) = (true, true);
        // The coordinator is stopped first, because its requests in flight still need the nodes.
        for running in std::iter::once(main).chain(others) {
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

    /// Ends the process at the next SIGINT, as Redis does: a stop may wait for slow clients, or forever for a script.
    fn exit_if_interrupted(mut self) {
        while self.runtime.block_on(self.interrupt.recv()).is_some() && self.last.is_repeated() {}
        tracing::warn!("interrupted while stopping: exiting at once");
        std::process::exit(1);
    }
}

/// Returns whether a node that has ended has saved its keys, or had none of its own.
fn has_kept_keys(node: &ClusterHandle) -> bool {
    node.stop.has_saved.load(SeqCst) || node.cluster_view().table.number(node.id).is_none()
}

/// Reports that a server is ready. `up` waits until all its nodes have their slots. A single member does not wait for
/// that, because other members may not have been started yet.
async fn announce_ready(role: &str, running: &Running, others: &[Running]) {
    let (main, mut ready) = (&running.server, "Ready.");
    if role == "up" || role == "server" {
        if role == "server" {
            machine::serving(running, others).await;
        } else {
            tokio::select! {
                () = member::formed(main, others) => {
                    member::reconnected(running).await;
                    warm::functions_known(main, others).await;
                }
                () = warm::watch_loads(main, others) => {}
            }
        }
        let flags = tokio::spawn(uniform::submit(main.clone()));
        if main.metadata.level() > 0
            && (role == "up" || main.config.text_of(Setting::Join).is_empty())
        {
            drop(flags.await);
        }
        match role {
            "up" => say(&format!("Connect with: {}", addresses::client_command(main))),
            _ => ready = "Ready to accept connections.",
        }
    } else if main.cluster_handle().is_some() {
        tokio::spawn(uniform::submit(main.clone()));
        ready = "Ready for connections; slots are served as the cluster assigns them.";
    }
    say(&format!("{ready} Stop with Ctrl-C, SIGTERM or SHUTDOWN."));
    logging::unhush();
}
