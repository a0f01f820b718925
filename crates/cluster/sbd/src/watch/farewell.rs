//! Tells the other nodes, through the disks, that this node runs resources although it reads no more messages.
//!
//! The members that saw it leave know that too, but only until they restart. Any sbd clears that mark when it starts.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use serde::de::IgnoredAny;

use crate::devices;
use crate::format::{LEFT_RUNNING, Message};
use crate::settings::Settings;

/// A file that cannot be read counts as naming some.
pub(super) fn are_resources_left_running() -> bool {
    match std::fs::read(cluster_conf::left_running_file()) {
        Ok(bytes) => {
            !serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(&bytes).is_ok_and(|all| all.is_empty())
        }
        Err(why) => why.kind() != ErrorKind::NotFound,
    }
}

/// Must follow the end of the cluster daemon.
pub fn mark_mailboxes(settings: &Settings) {
    if !are_resources_left_running() {
        return;
    }
    let node = settings.node.clone();
    let results = devices::all(settings, move |disk| {
        disk.post(&disk.find(&disk.header()?, &node)?, Message::Exit, LEFT_RUNNING)
    });
    for why in devices::failures(&results) {
        tracing::warn!(why, "cannot note on an SBD device that resources are left running");
    }
}
