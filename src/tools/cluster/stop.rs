//! `larder cluster stop`: makes all nodes save their keys and all members stop, and waits for that.

use super::overview::ask;
use crate::client::connection::Connection;
use crate::client::{Options, human, paint, progress};
use crate::cluster::stop::{Phase, Progress};
use crate::logging::print_line;
use anyhow::{Context, Result, bail};
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Pause between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Time for the last coordinator to end.
const ENDING: Duration = Duration::from_secs(30);

/// Stops a cluster. With `force`, it also stops if keys are lost, and the exit code is 1 then.
///
/// # Errors
///
/// The server cannot be reached or refuses, or the stop is called off.
pub(crate) fn stop(options: &Options, force: bool) -> Result<ExitCode> {
    crate::client::exit_code(Connection::open(options).and_then(|mut connection| {
        let mut request = vec!["LARDER", "STOP"];
        request.extend(force.then_some("FORCE"));
        ask(&mut connection, &request)?;
        print_line("Checking the members, and waiting for slots that are being handed over.");
        let end = watch(&mut connection).context(
            "it is unknown whether the cluster has stopped; `larder cluster status` shows what is running",
        )?;
        let problems = end.problems.join("; ");
        let problems = paint::harmless(&problems);
        if end.phase == Phase::Failed {
            let advice = if force { "" } else { ". --force stops it even if keys are lost" };
            bail!("the cluster was not stopped: {problems}{advice}");
        }
        let deadline = Instant::now() + ENDING;
        while connection.still_open() {
            if Instant::now() >= deadline {
                bail!("the nodes have stopped, but {} is still running", connection.addr());
            }
            sleep(CHECK_INTERVAL);
        }
        let Progress { nodes, saved_nodes, saved_keys, .. } = end;
        let keys = human::thousands(saved_keys);
        print_line(&format!("Keys saved: {keys}, on {saved_nodes} of {nodes} nodes."));
        if problems.is_empty() {
            print_line("Done: the cluster has stopped. Start its members again in any order.");
        } else {
            print_line(&format!("The cluster has stopped, but {problems}."));
        }
        if saved_nodes < nodes {
            print_line("The keys of nodes that have no snapshot are lost.");
        }
        Ok(problems.is_empty())
    }))
}

/// Shows the progress until the nodes have ended, or the stop has failed.
fn watch(connection: &mut Connection) -> Result<Progress> {
    let (mut bar, mut shown) = (progress::Progress::new("of the keys saved"), None);
    loop {
        let text = ask(connection, &["LARDER", "STOP", "STATUS"])?;
        let progress: Option<Progress> = serde_json::from_str(&text)
            .context("this version of larder does not understand its reply")?;
        let progress = progress.context("the coordinator was restarted")?;
        if matches!(progress.phase, Phase::Failed | Phase::Stopped) {
            return Ok(progress);
        }
        let percent = progress.saved_keys.saturating_mul(100).checked_div(progress.keys);
        if percent > shown {
            shown = percent;
            bar.show(percent.unwrap_or_default().min(100) as u8);
        }
        sleep(CHECK_INTERVAL);
    }
}
