//! Stopping the daemon.

use drbd_api::admin::Refusal;

use super::{Registry, code, refused};
use crate::resource_thread::Outcome;

/// The resources that could not be taken down, each with its refusal.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.list())]
pub struct StillUp(Vec<(String, Refusal)>);

impl StillUp {
    fn list(&self) -> String {
        let entries: Vec<String> =
            self.0.iter().map(|(name, refusal)| format!("{name} ({})", refusal.detail)).collect();
        entries.join(", ")
    }
}

impl Registry {
    pub(super) fn shutdown(&self) -> Outcome {
        if self.is_empty() {
            self.event_log.close();
            Ok(Vec::new())
        } else {
            Err(refused(code::RESOURCE_IN_USE, "resources are configured: run `drbdadm down all` first"))
        }
    }

    /// Takes down every resource before the daemon exits.
    ///
    /// # Errors
    /// If any resource stays up.
    pub fn down_all(&self) -> Result<(), StillUp> {
        let names: Vec<String> = self.resources.lock().keys().cloned().collect();
        let still_up: Vec<(String, Refusal)> = names
            .into_iter()
            .filter_map(|name| self.down(&name).err().map(|refusal| (name, refusal)))
            .collect();
        if !still_up.is_empty() {
            self.handover.cancel_stop();
            return Err(StillUp(still_up));
        }
        self.event_log.close();
        Ok(())
    }
}
