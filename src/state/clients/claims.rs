//! Checks that all connected coordinators use the same slot table.

use crate::resp::Error;
use std::sync::{Mutex, PoisonError};

/// The connections of coordinators that have sent the hash of their slot table.
#[derive(Default)]
pub(crate) struct Claims(Mutex<Vec<Claim>>);

struct Claim {
    client: u64,
    hash: String,
    coordinator: String,
}

impl Claims {
    /// Registers the hash of a coordinator's slot table.
    ///
    /// # Errors
    /// If another connected coordinator uses a different table: the same key would be stored on two nodes.
    pub(crate) fn claim(&self, client: u64, hash: String, name: String) -> Result<(), Error> {
        let mut tables = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(other) =
            tables.iter().find(|claim| claim.hash != hash && claim.coordinator != name)
        {
            let text = format!(
                "ERR coordinator {} serves this node with a different list of nodes than coordinator {name}: start \
                 both with the same nodes, and FLUSHALL when the list has changed",
                other.coordinator
            );
            return Err(Error::from(text));
        }
        tables.retain(|claim| claim.client != client);
        tables.push(Claim { client, hash, coordinator: name });
        Ok(())
    }

    /// Removes the claim of a connection.
    pub(crate) fn drop(&self, client: u64) {
        let mut tables = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        tables.retain(|claim| claim.client != client);
    }
}
