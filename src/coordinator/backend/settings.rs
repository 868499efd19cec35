//! How a coordinator authenticates to its nodes, including the password for nodes in a fixed list.

use crate::cluster::{Secret, SlotTable};
use crate::config::{read_secret, read_secret_with};
use crate::server::Server;
use anyhow::{Result, bail};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

/// How all links of a coordinator authenticate.
pub(crate) enum Settings {
    /// To a fixed list of nodes.
    List {
        /// The nodes' password, if they require one.
        password: Option<NodePassword>,
        /// The slot table. Each node is sent its slots and the fingerprint.
        table: Arc<SlotTable>,
        /// The coordinator's name, which nodes use in messages.
        name: String,
    },
    /// To the members of its own cluster.
    Members {
        /// The secret. Both ends prove that they know it.
        secret: Secret,
        /// The coordinator's name.
        name: String,
    },
}

impl Settings {
    /// Returns whether links log in to the node at this address without a secret.
    pub(crate) fn lacks_password(&self, addr: &str) -> bool {
        match self {
            Settings::List { password: None, .. } => true,
            Settings::List { password: Some(NodePassword::OfNodes(nodes)), .. } => {
                nodes.get(addr).is_some_and(|node| !node.has_password())
            }
            _ => false,
        }
    }
}

/// The password of the nodes in a fixed list.
pub(crate) enum NodePassword {
    /// The one in `--node-password-file`.
    File(PasswordFile),
    /// Whichever each node has at the moment: these nodes, by address, run in the same process.
    OfNodes(BTreeMap<String, Arc<Server>>),
}

/// A file with the password of nodes. It is read again when a node refuses the password, so that the nodes can be given
/// a new one, one at a time.
pub(crate) struct PasswordFile {
    path: String,
    /// Its content at the start.
    first: String,
    /// Never send the password.
    only_proof: bool,
    logins: Mutex<BTreeMap<String, Login>>,
}

/// What is known about the node at an address.
#[derive(Default)]
struct Login {
    /// The password that the node has accepted instead of the first one.
    newer: Option<String>,
    /// The node has once proved that it knows the password.
    has_proved: bool,
    /// The lack of a proof is logged.
    is_logged: bool,
}

impl PasswordFile {
    /// Reads a password that is sent to nodes that cannot prove that they know it, unless `only_proof`.
    ///
    /// # Errors
    /// The file cannot be read, or is empty.
    pub(crate) fn read(path: &str, only_proof: bool) -> Result<Self> {
        let (first, logins) = (read_secret(path)?, Mutex::default());
        Ok(PasswordFile { path: path.to_owned(), first, only_proof, logins })
    }

    fn with_login<T>(&self, addr: &str, read: impl FnOnce(&mut Login) -> T) -> T {
        let mut logins = self.logins.lock().unwrap_or_else(PoisonError::into_inner);
        read(logins.entry(addr.to_owned()).or_default())
    }

    /// Returns the password to try at an address.
    pub(crate) fn password(&self, addr: &str) -> String {
        self.with_login(addr, |login| login.newer.clone()).unwrap_or_else(|| self.first.clone())
    }

    /// Reads the file again, since a node has refused a password. Returns the password if it is a new one.
    pub(crate) fn read_again(&self, refused: &str) -> Option<String> {
        // Reading a pipe again would block the worker.
        let is_file = Path::new(&self.path).is_file();
        is_file.then(|| read_secret_with(&self.path, |_| {}))?.ok().filter(|other| other != refused)
    }

    /// Records that the node at an address has accepted a new password.
    pub(crate) fn note_newer(&self, addr: &str, password: String) {
        self.with_login(addr, |login| login.newer = Some(password));
    }

    /// Records that the node at an address has proved that it knows the password.
    pub(crate) fn note_proof(&self, addr: &str) {
        self.with_login(addr, |login| (login.has_proved, login.is_logged) = (true, false));
    }

    /// Checks that the password itself may be sent to a node that has refused to prove that it knows it. `reason` is
    /// its reply, unless it just does not support proofs.
    pub(crate) fn allow_sending(&self, addr: &str, reason: Option<&str>) -> Result<()> {
        if self.only_proof {
            bail!("it does not prove that it knows the password, which --node-auth proof demands");
        }
        let (has_proved, is_logged) = self.with_login(addr, |login| {
            (login.has_proved, std::mem::replace(&mut login.is_logged, true))
        });
        if has_proved {
            let text = "it no longer proves that it knows the password, so it is not sent: if another server has \
                        taken its place on purpose, restart the coordinator";
            // In addition to the message that the node is down.
            if !is_logged {
                tracing::warn!(node = addr, "not logged in: {text}");
            }
            bail!(text);
        }
        if let Some(reason) = reason.filter(|_| !is_logged) {
            tracing::warn!(node = addr, reason, "the password is sent to this node in clear text");
        }
        Ok(())
    }
}
