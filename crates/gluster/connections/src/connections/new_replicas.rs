//! Keeps a mount from reconnecting to a brick whose set has gained a replica during the outage, until it has the new volfile.
//!
//! Bricks can answer sooner than the volfile server. The mount would neither write to the new replica nor blame it, so
//! self-heal would never find the difference.

use std::io;

use gluster_format::volfile::{self, Volume as Translator};
use gluster_mount_options::Family;

use super::{BrickConnections, BrickLink, host_and_path};
use crate::management::{PORT, Server};

/// The `protocol/client` translators of the replica set that has `brick`.
fn replicas_of<'a>(translators: &'a [Translator], brick: &Translator) -> Vec<&'a Translator> {
    let named = |name: &String| translators.iter().find(|translator| translator.name == *name);
    let sets = translators.iter().filter(|translator| translator.kind == "cluster/replicate");
    let mut members = sets.map(|set| set.subvolumes.iter().filter_map(named).collect::<Vec<_>>());
    let is_brick = |member: &&Translator| host_and_path(member) == host_and_path(brick);
    members.find(|members| members.iter().any(is_brick)).unwrap_or_default()
}

impl BrickConnections {
    /// Declares that this mount follows the volfile with the key `volume`, and so will learn of a new replica.
    pub fn expect_new_replicas(&self, volume: &str) {
        self.followed_volume.get_or_init(|| volume.to_owned());
    }

    /// Asks the `glusterd` beside the brick. Without an answer the check passes, because bricks serve without that.
    pub(super) fn check_replicas_are_known(&self, link: &BrickLink) -> io::Result<()> {
        let Some(volume) = self.followed_volume.get() else { return Ok(()) };
        let host = link.translator.get("remote-host").unwrap_or_default();
        let family = Family::named(link.translator.get("transport.address-family").unwrap_or_default());
        let Ok(text) = Server::connect(host, PORT, family).and_then(|mut server| server.volfile(volume))
        else {
            return Ok(());
        };
        let translators = volfile::parse(&text).unwrap_or_default();
        let links = self.all();
        // A brick that replaces another has its name, under which the mount blames it.
        let is_known = |replica: &Translator| {
            links.iter().any(|link| {
                link.translator.name == replica.name || link.host_and_path() == host_and_path(replica)
            })
        };
        match replicas_of(&translators, &link.translator).into_iter().find(|replica| !is_known(replica)) {
            Some(new) => Err(io::Error::other(format!(
                "{} is a new replica, so the mount waits for its volfile",
                new.name
            ))),
            None => Ok(()),
        }
    }
}
