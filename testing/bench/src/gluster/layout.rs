//! The kinds of volume that the GlusterFS benchmarks measure.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;

#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Layout {
    /// Two replica sets of two bricks, as in the tutorial
    Replicated,
    /// The same with `features.shard`, and the default shards of 64 MiB
    Sharded,
    /// The same with `group virt`, the options for the disks of virtual machines
    Virt,
    /// One disperse set of 4+2 bricks
    Dispersed,
    /// Replicated, with TLS between the client and the bricks
    Tls,
    /// Replicated, with a quota on the root that is never reached
    Quota,
}

impl Layout {
    /// The number of servers, each of which has one brick.
    pub const fn servers(self) -> usize {
        if matches!(self, Self::Dispersed) { 6 } else { 4 }
    }

    /// The words of `volume create` between the volume's name and its bricks.
    pub const fn geometry(self) -> &'static str {
        if matches!(self, Self::Dispersed) { "disperse 6 redundancy 2" } else { "replica 2" }
    }

    /// The arguments of one `volume quota` each, for the started volume.
    pub const fn quota_commands(self) -> &'static [&'static str] {
        if matches!(self, Self::Quota) { &["enable", "limit-usage / 1TB"] } else { &[] }
    }

    /// The arguments of one `volume set` each. Files that they name are created in `directory`.
    pub fn options(self, directory: &Path) -> anyhow::Result<Vec<String>> {
        match self {
            Self::Replicated | Self::Dispersed | Self::Quota => Ok(Vec::new()),
            Self::Sharded => Ok(vec!["features.shard on".to_owned()]),
            Self::Virt => Ok(vec!["group virt".to_owned()]),
            Self::Tls => {
                let words = "req -new -x509 -newkey rsa:2048 -nodes -subj /CN=bench -keyout key -out pem";
                let made = Command::new("openssl").args(words.split(' ')).current_dir(directory).output()?;
                ensure!(made.status.success(), "openssl: {}", String::from_utf8_lossy(&made.stderr));
                let files = [("own-cert", "pem"), ("private-key", "key"), ("ca-list", "pem")]
                    .map(|(option, file)| format!("ssl.{option} {}", directory.join(file).display()));
                Ok(files.into_iter().chain(["server.ssl on", "client.ssl on"].map(str::to_owned)).collect())
            }
        }
    }
}
