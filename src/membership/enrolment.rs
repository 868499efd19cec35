//! A member stores the id of its cluster before it serves. So after a restart, no other cluster captures it, and it does
//! not help to found one.

use super::disk::{Belonging, DataDir};
use super::tasks::{JoinHandle, spawn_blocking};
use crate::cluster::{ClusterId, Grant};
use std::sync::Arc;

/// What a member has stored.
#[derive(Default)]
pub(super) struct Enrolment {
    data: Option<Arc<DataDir>>,
    cluster: Option<ClusterId>,
    writing: Option<JoinHandle<()>>,
}

impl Enrolment {
    /// Without a directory, it stores nothing.
    pub(super) fn new(data: Option<Arc<DataDir>>) -> Self {
        let cluster = data.as_ref().and_then(|data| data.belonging().ok()?.cluster);
        Enrolment { data, cluster, writing: None }
    }

    pub(super) fn has_cluster(&self) -> bool {
        self.cluster.is_some()
    }

    /// Returns whether a grant may take effect. Otherwise, its cluster is being stored.
    pub(super) fn admits(&mut self, grant: &Grant) -> bool {
        let cluster = grant.update.as_ref().and_then(|update| update.cluster());
        let is_new = cluster.is_some() && cluster != self.cluster && self.writing.is_none();
        if let Some(data) = self.data.clone().filter(|_| is_new) {
            self.cluster = cluster;
            self.writing = Some(spawn_blocking(move || {
                if let Err(error) = data.write_belonging(&Belonging { cluster, is_second: false }) {
                    tracing::warn!("cannot store the id of the cluster: {error:#}");
                }
            }));
        }
        self.writing.is_none()
    }

    /// Waits until it is stored, or cannot be. Cancelling this call loses nothing.
    pub(super) async fn stored(&mut self) {
        match &mut self.writing {
            Some(writing) => drop(writing.await),
            None => std::future::pending().await,
        }
        self.writing = None;
    }
}
