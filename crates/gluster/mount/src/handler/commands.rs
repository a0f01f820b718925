//! Commands that root gives as extended attributes, and that the mount executes itself.
//!
//! They can take long, so they delay neither a graph switch nor an upgrade. The kernel lets only root use the
//! `trusted` namespace.

use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use fuse::{Answer, Errno, Operation, Request};
use futures_channel::oneshot;
use futures_executor::block_on;
use gluster_connections::connections::BrickConnections;
use gluster_connections::error::DaemonError;
use gluster_connections::statedump;
use gluster_connections::volfile::{Overrides, Volfile};
use gluster_format::Gfid;
use observe::metric;

use super::xattrs::sized;
use super::{Handler, Outcome, to_fuse_errno};

const MIGRATE: &[u8] = b"trusted.distribute.migrate-data";
const DUMP_STATISTICS: &[u8] = b"trusted.io-stats-dump";
const HEAL_FRAGMENTS: &[u8] = b"trusted.ec.heal";

/// Whether a request is for [`Handler::run_command`].
pub(super) fn is_command(request: &Request<'_>) -> bool {
    match request.operation {
        Operation::Setxattr { name, .. } => [MIGRATE, DUMP_STATISTICS].contains(&name.as_bytes()),
        Operation::Getxattr(_, name) => name.as_bytes() == HEAL_FRAGMENTS,
        _ => false,
    }
}

/// The file name in the value of `trusted.io-stats-dump`. Earlier versions of GlusterFS took a path.
fn dump_name(value: &[u8]) -> Result<String, Errno> {
    let text =
        str::from_utf8(value).map_err(|_| Errno::INVAL)?.trim_end_matches('\0').trim_start_matches('/');
    if text.is_empty() || text.contains("../") { Err(Errno::INVAL) } else { Ok(text.replace('/', "-")) }
}

/// Migrates a file as another client would, because the mount's own leases would hide the steps from it.
fn migrate(volfile: &str, gfid: Gfid, is_forced: bool) -> Result<Result<(), Errno>, DaemonError> {
    let connections = BrickConnections::new("rebalance").map_err(DaemonError::Threads)?;
    let built = Volfile::read(volfile, &Overrides::default())?.build(&connections);
    let outcome =
        built.map(|(volume, _)| block_on(volume.migrate_file(gfid, is_forced)).map_err(to_fuse_errno));
    connections.disconnect_all_except(&[]);
    outcome
}

impl Handler {
    pub(super) async fn run_command(&self, request: &Request<'_>) -> Outcome {
        match request.operation {
            Operation::Setxattr { name, value, .. } if name.as_bytes() == MIGRATE => {
                self.migrate(request.node, value.starts_with(b"force")).await
            }
            Operation::Setxattr { value, .. } => self.dump_statistics(&dump_name(value)?),
            Operation::Getxattr(args, _) => {
                let volume = Arc::clone(&*self.volume().await);
                let inode = self.inode(&volume, request.node).await?;
                sized(volume.heal_fragments(&inode).await.map_err(to_fuse_errno)?.into_bytes(), args.size)
            }
            _ => Err(Errno::NOSYS),
        }
    }

    async fn migrate(&self, node: u64, is_forced: bool) -> Outcome {
        if self.connections.subdirectory.get().is_some() {
            return Err(Errno::OPNOTSUPP);
        }
        let gfid = self.nodes.gfid(node).ok_or(Errno::STALE)?;
        self.volume().await.resolve(gfid).await.map_err(to_fuse_errno)?;
        // Each migration has threads and connections of its own.
        let _turn = self.migrating.lock().await;
        let volfile = self.introspection.volfile();
        let (sender, receiver) = oneshot::channel();
        let thread = std::thread::Builder::new().name("migration".to_owned());
        thread.spawn(move || sender.send(migrate(&volfile, gfid, is_forced))).map_err(|_| Errno::AGAIN)?;
        let outcome = receiver.await.map_err(|_| Errno::IO)?.unwrap_or_else(|why| {
            tracing::error!("cannot migrate a file: {why}");
            Err(Errno::IO)
        });
        outcome.map(|()| Answer::Done)
    }

    fn dump_statistics(&self, name: &str) -> Outcome {
        let counters = self.traffic.subject("".as_ref(), "", "");
        let total = |metric| counters.total(metric).unwrap_or_default();
        let text = format!(
            "=== Cumulative stats ===\n      Duration : {} secs\n     BytesRead : {}\n  BytesWritten : {}\n      Requests : {}\n",
            self.introspection.age().as_secs(),
            total(&metric::FILESYSTEM_READ_BYTES),
            total(&metric::FILESYSTEM_WRITTEN_BYTES),
            self.traffic.requests()
        );
        let file = format!("{name}.{}", self.introspection.top_name().replace('/', "-"));
        let written = statedump::create(&file).and_then(|mut file| file.write_all(text.as_bytes()));
        written.map(|()| Answer::Done).map_err(|why| Errno::from_io_error(&why).unwrap_or(Errno::IO))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_stays_in_its_directory() {
        assert_eq!(dump_name(b"/tmp/stats\0").as_deref(), Ok("tmp-stats"));
        for wrong in [&b""[..], b"/", b"../etc/x", b"\xff"] {
            assert_eq!(dump_name(wrong), Err(Errno::INVAL));
        }
    }
}
