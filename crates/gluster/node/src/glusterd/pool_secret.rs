//! The shared secret of the pool that this server belongs to.

use std::io;
use std::path::PathBuf;

use threads::{Mutex, MutexGuard};

use super::peers::Secret;

/// The pool's shared secret and the file that stores it. A new secret is written to the file before any peer
/// call can use it.
pub struct PoolSecret {
    path: PathBuf,
    current: Mutex<Secret>,
    invitation_lock: Mutex<()>,
}

impl PoolSecret {
    /// Wraps the pool's secret, which must be the content of the file at `path`.
    pub fn new(path: PathBuf, secret: Secret) -> Self {
        Self { path, current: Mutex::new(secret), invitation_lock: Mutex::default() }
    }

    /// Returns the secret that the pool's servers share. Blocks while [`PoolSecret::replace_between`] is
    /// changing it.
    pub fn current(&self) -> Secret {
        self.current.lock().clone()
    }

    /// Serializes the handling of invitations to join a pool. Each may replace the secret, so two pools must
    /// not both find this server available.
    pub fn lock_for_invitation(&self) -> MutexGuard<'_, ()> {
        self.invitation_lock.lock()
    }

    /// Replaces the secret that the pool's servers share, in its file and in memory. If the file cannot be
    /// written, logs the error and uses the new secret nevertheless.
    pub fn replace(&self, secret: Secret) {
        self.replace_if(secret, || true);
    }

    /// Like [`Self::replace`], if `condition` holds. No [`Self::while_current`] runs in between. Returns whether it has.
    pub fn replace_if(&self, secret: Secret, condition: impl FnOnce() -> bool) -> bool {
        let mut current = self.current.lock();
        if !condition() {
            return false;
        }
        if let Err(error) = secret.write(&self.path) {
            tracing::error!("cannot save the pool's secret: {error}");
        }
        *current = secret;
        true
    }

    /// Runs `act`, which must not block, unless `secret` has been replaced.
    pub fn while_current<T>(&self, secret: &Secret, act: impl FnOnce() -> T) -> Option<T> {
        let current = self.current.lock();
        (*current == *secret).then(act)
    }

    /// Replaces the secret that the pool's servers share: runs `before_save`, writes the new secret to its
    /// file, runs `after_save`, and starts using it. No session with a peer can be opened meanwhile.
    ///
    /// # Errors
    /// If the secret cannot be saved. The old one then stays in use, and `after_save` does not run.
    pub fn replace_between(
        &self,
        secret: &Secret,
        before_save: impl FnOnce(),
        after_save: impl FnOnce(),
    ) -> io::Result<()> {
        let mut current = self.current.lock();
        before_save();
        secret.write(&self.path)?;
        after_save();
        *current = secret.clone();
        Ok(())
    }
}
