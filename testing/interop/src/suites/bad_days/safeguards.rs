//! Snapshots and geo-replication beside a scenario. Only Lockstep's side has them, and its survey then examines the copy,
//! which must be as good as the original's volume.

use super::pool::Pool;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Safeguard {
    /// Snapshots are taken throughout. In the end all files are deleted, and a snapshot is restored.
    Snapshots,
    /// A session copies the volume to another one on the first server.
    GeoReplication,
}

/// Starts sshd, with a key that all servers share through `$shared`.
pub const SSH_SCRIPT: &str = r#"mkdir -p /run/sshd $shared/.ssh; cd $shared/.ssh
sed -i "/^root:/s|:/root:|:$shared:|" /etc/passwd
test -e id_ed25519 || { ssh-keygen -q -t ed25519 -N '' -f id_ed25519; cp id_ed25519.pub authorized_keys; }
/usr/sbin/sshd -f /dev/null -h $PWD/id_ed25519 -o StrictModes=no -o "SetEnv=PATH=$PATH""#;

const SESSION: &str = "geo-replication v s0::copy";

impl Safeguard {
    pub fn begin(self, pool: &Pool<'_>) -> anyhow::Result<()> {
        let script = match self {
            Self::Snapshots => "gluster snapshot schedule v every 2s keep 2".to_owned(),
            Self::GeoReplication => format!(
                "gluster volume create copy s0:/srv/copy force; gluster volume start copy; gluster system:: execute gsec_create
                gluster --mode=script volume {SESSION} create push-pem force; gluster volume {SESSION} start"
            ),
        };
        pool.server_of(0).run(&script).map(drop)
    }

    /// Returns the name of the volume that has the copy.
    pub fn recover(self, pool: &Pool<'_>, bricks: usize) -> anyhow::Result<&'static str> {
        let server = pool.server_of(0);
        match self {
            Self::Snapshots => {
                server.run("gluster snapshot list v | grep -q scheduled; gluster snapshot schedule v off")?;
                server.wait_for("gluster snapshot create last v no-timestamp")?;
                server.run(&format!("{}; rm -rf $top/*; umount $top", pool.mount_script("v", 0)))?;
                server.run("for words in 'volume stop v' 'snapshot restore last' 'volume start v'; do gluster --mode=script $words; done")?;
                pool.await_bricks(bricks).map(|()| "v")
            }
            Self::GeoReplication => {
                pool.volume(&format!("{SESSION} config checkpoint now"))?;
                server.wait_for(&format!("gluster volume {SESSION} status detail | grep ' Yes '"))?;
                pool.volume(&format!("{SESSION} stop"))?;
                pool.volume("set copy features.read-only off").map(|_| "copy")
            }
        }
    }
}
