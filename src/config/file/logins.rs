//! Remembers whether the flags and files of a lone server have defined its logins.
//!
//! The server stores a copy of its users, as any cluster does. If its files define none at the next start, that copy
//! either has the work of ACL SETUSER, which is to be kept, or users that were deleted from the files, which must not
//! come back. This record tells the two apart.

use crate::filesystem::deferred;
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::Path;

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Logins {
    /// By `user` lines or an ACL file.
    pub(crate) has_users: bool,
    pub(crate) has_password: bool,
}

impl Logins {
    pub(crate) fn or(self, other: Logins) -> Logins {
        Logins {
            has_users: self.has_users || other.has_users,
            has_password: self.has_password || other.has_password,
        }
    }

    pub(crate) fn read(path: &Path) -> Result<Self> {
        let name = path.display();
        match deferred::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Logins::default()),
            bytes => serde_json::from_slice(&bytes.with_context(|| name.to_string())?)
                .with_context(|| {
                    format!("{name} is damaged: remove it, and check ACL LIST after the start")
                }),
        }
    }

    pub(crate) fn write(self, path: &Path) -> Result<()> {
        if Logins::read(path).is_ok_and(|stored| stored == self) {
            Ok(())
        } else {
            deferred::replace(path, &serde_json::to_vec(&self)?)
        }
    }
}
