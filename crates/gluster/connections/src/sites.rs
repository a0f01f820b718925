//! The clients with which geo-replication reads a volume and writes to one at another site.

use std::io;
use std::sync::Arc;

use gluster_client::{Errno, FileSystem, RawReply};
use gluster_format::ROOT;
use gluster_format::fop::{RemoveXattr, Request};
use gluster_format::volfile::{self, Volume as Translator};
use uuid::Uuid;

use crate::blocking::{Executor, Graph};
use crate::tunnel::Tunnel;

const SHARD: &str = "features/shard";

const ABSENT_XATTR: &[u8] = b"user.lockstep.never-set";

/// One volume, with its shards as ordinary files.
pub struct Site {
    graph: Graph,
    pub volfile: String,
    pub has_shards: bool,
    pub hosts: Vec<String>,
}

impl Site {
    fn connect(
        executor: &Executor,
        name: &str,
        text: &str,
        tunnel: Option<&Arc<dyn Tunnel>>,
    ) -> io::Result<Self> {
        let mut translators = volfile::parse(text).map_err(io::Error::other)?;
        let has_shards = translators.iter().any(|node| node.kind == SHARD);
        let hosts =
            translators.iter().filter_map(|node| node.get("remote-host")).map(str::to_owned).collect();
        // What lies above does not change what is stored, except for the times.
        let top =
            translators.iter().rposition(|node| node.kind.starts_with("cluster/")).map_or(0, |at| at + 1);
        let times = translators.drain(top..).find(|node| node.kind == "features/utime");
        let below: Vec<String> = translators.last().map(|node| node.name.clone()).into_iter().collect();
        translators.extend(times.map(|node| Translator { subvolumes: below, ..node }));
        let raw: String = translators.iter().map(ToString::to_string).collect();
        let graph = Graph::build_on(executor.clone(), name, &raw, |connections| {
            connections.act_as_geo_replication();
            tunnel.inspect(|tunnel| _ = connections.tunnel.set(Arc::clone(tunnel)));
        });
        Ok(Self {
            graph: graph.map_err(|why| io::Error::other(why.to_string()))?,
            volfile: text.to_owned(),
            has_shards,
            hosts,
        })
    }

    /// Connects to a volume of this site, with the rights of geo-replication.
    ///
    /// # Errors
    /// If this client cannot serve the volfile.
    pub fn local(name: &str, volfile: &str) -> io::Result<Self> {
        Self::connect(&Executor::default(), name, volfile, None)
    }

    /// Runs an operation, and blocks.
    pub fn run<T>(&self, operation: impl Future<Output = T>) -> T {
        self.graph.executor.run(operation)
    }

    pub const fn file_system(&self) -> &FileSystem {
        &self.graph.file_system
    }

    /// The id that the bricks report.
    pub fn volume_id(&self) -> Option<Uuid> {
        Uuid::try_parse_ascii(self.graph.connections.served_volume.get()?).ok()
    }

    /// Whether the bricks reject applications' changes (`features.read-only`), or `None` if no reply tells. One brick
    /// that accepts them is enough for `false`: the others may have missed a change of the option.
    pub fn is_read_only(&self) -> Option<bool> {
        let request = RemoveXattr { gfid: ROOT, name: ABSENT_XATTR.into(), ..RemoveXattr::default() };
        let calls = self.graph.connections.broadcast_as_application(&Request::RemoveXattr(request));
        let verdict = |reply: Result<RawReply, _>| match reply.map(|it| it.status()) {
            Ok(Err(Errno::ROFS)) => Some(true),
            // With `root-squash`, permissions fail the request first.
            Ok(Ok(()) | Err(Errno::NODATA | Errno::ACCES | Errno::PERM)) => Some(false),
            _ => None,
        };
        calls.into_iter().map(|call| self.graph.executor.run(call)).filter_map(verdict).min()
    }

    /// Why the volume cannot be used as a whole, if so.
    pub fn outage(&self) -> Option<String> {
        let missing = self.graph.volume.health().unavailable_subvolumes().join(", ");
        (!missing.is_empty()).then(|| {
            format!(
                "too few bricks of {missing} are reachable ({})",
                self.graph.connections.describe_disconnected()
            )
        })
    }
}

pub struct Sites {
    pub primary: Site,
    pub secondary: Site,
}

impl Sites {
    /// Each volume is given as its name and its volfile.
    ///
    /// # Errors
    /// If this client cannot serve a volfile.
    pub fn connect(primary: [&str; 2], secondary: [&str; 2], tunnel: &Arc<dyn Tunnel>) -> io::Result<Self> {
        let executor = Executor::default();
        Ok(Self {
            primary: Site::connect(&executor, primary[0], primary[1], None)?,
            secondary: Site::connect(&executor, secondary[0], secondary[1], Some(tunnel))?,
        })
    }

    /// Runs an operation on either volume or on both, and blocks.
    pub fn run<T>(&self, operation: impl Future<Output = T>) -> T {
        self.primary.run(operation)
    }
}
