//! SSH between the servers of a test pool.

use super::pool::Pool;

/// Gives root and GlusterFS's gsyncd directories of their own in the container, and root a passwordless login.
const SSH_SCRIPT: &str = r#"mkdir -p -m 700 /run/home /run/home/.ssh /run/sshd; cd /run/home/.ssh
mount -t tmpfs gsyncd /var/lib/misc
sed -i '/^root:/s|:/root:|:/run/home:|' /etc/passwd
(umask 077; printf '%s' "$key" >id_ed25519); ssh-keygen -y -f id_ed25519 >authorized_keys
echo 'StrictHostKeyChecking no' >config
/usr/sbin/sshd -f /dev/null -h $PWD/id_ed25519 -o "SetEnv=PATH=$PATH" -o "Subsystem=sftp internal-sftp""#;

impl Pool {
    /// Starts sshd on the first `count` servers.
    pub fn start_sshd(&self, count: usize) -> anyhow::Result<()> {
        let key = self.run(0, "ssh-keygen -q -t ed25519 -N '' -f /run/key; cat /run/key")?;
        (0..count).try_for_each(|server| self.run(server, &format!("key='{key}'\n{SSH_SCRIPT}")).map(drop))
    }
}
