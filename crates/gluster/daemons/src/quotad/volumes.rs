//! The volumes of the quota daemon's volfile, and the connections to their bricks.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use gluster_client::{Unsupported, Volume};
use gluster_connections::connections::BrickConnections;
use gluster_connections::error::DaemonError;
use gluster_connections::volfile::{Findings, Overrides, Volfile};
use gluster_format::volfile::{self, Volume as Translator};
use parking_lot::Mutex;

/// The delay between attempts to reconnect. It is short because usage on a disconnected subvolume does not count.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// A volume's current client, and the connections that outlive it.
type Client = (Arc<Volume>, Arc<BrickConnections>);

/// The client of each volume, by name.
#[derive(Default)]
pub struct Volumes(Mutex<HashMap<String, Client>>);

/// Splits the daemon's volfile into a name and a client volfile for each volume. The last translator lists the
/// volumes, and each volume's translators end with the one that has its name.
fn split(text: &str) -> Result<Vec<(String, String)>, Findings> {
    let translators = volfile::parse(text).map_err(Unsupported::from)?;
    let Some((top, below)) = translators.split_last().filter(|(top, _)| top.kind == "features/quotad") else {
        return Err(Findings::refusal("the volfile", "its last translator is not features/quotad"));
    };
    let is_top = |node: &Translator| node.kind != "protocol/client" && top.subvolumes.contains(&node.name);
    let named = |nodes: &[Translator]| {
        Some((nodes.last()?.name.clone(), nodes.iter().map(ToString::to_string).collect()))
    };
    Ok(below.split_inclusive(is_top).filter_map(named).collect())
}

impl Volumes {
    pub fn get(&self, name: &str) -> Option<Arc<Volume>> {
        self.0.lock().get(name).map(|(volume, _)| Arc::clone(volume))
    }

    /// Switches to the volumes of a volfile. A brick that stays keeps its connection, and a volume that cannot be
    /// served is logged and left out.
    pub fn load(&self, text: &str) -> Result<(), DaemonError> {
        let mut served: Vec<String> = Vec::new();
        for (name, text) in split(text)? {
            match self.load_volume(&name, &text) {
                Ok(()) => served.push(name),
                Err(why) => tracing::error!("quotad cannot serve volume {name}: {why}"),
            }
        }
        tracing::info!(?served, "quotad has loaded its volfile");
        for (_, (_, connections)) in self.0.lock().extract_if(|name, _| !served.contains(name)) {
            connections.disconnect_all_except(&[]);
        }
        Ok(())
    }

    fn load_volume(&self, name: &str, text: &str) -> Result<(), DaemonError> {
        let known = self.0.lock().get(name).map(|(_, known)| Arc::clone(known));
        let connections =
            known.map_or_else(|| BrickConnections::new(name), Ok).map_err(DaemonError::Threads)?;
        let _ = connections.retry.set(RECONNECT_DELAY);
        let (volume, bricks) = Volfile::read(text, &Overrides::default())?.build(&connections)?;
        self.0.lock().insert(name.to_owned(), (volume, Arc::clone(&connections)));
        connections.disconnect_all_except(&bricks);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_volume_gets_its_own_translators() {
        let volume = |name: &str| {
            format!(
                "volume {name}-client-0 type protocol/client end-volume\n\
                 volume {name} type cluster/distribute subvolumes {name}-client-0 end-volume\n"
            )
        };
        let text =
            volume("b") + &volume("a") + "volume quotad type features/quotad subvolumes a b end-volume";
        let parts = split(&text).unwrap();
        assert_eq!(parts.iter().map(|part| &*part.0).collect::<Vec<&str>>(), ["b", "a"]);
        assert_eq!(volfile::parse(&parts[1].1).unwrap(), volfile::parse(&volume("a")).unwrap());
        assert!(split(&volume("a")).is_err());
    }
}
