//! The longest token timeout for which a daemon's votes may still bind it. After a restart with a shorter one, the daemon
//! must stay silent for that long.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cluster_format::{TOKEN_RANGE_MS, vote_lease_duration};
use threads::Mutex;

use crate::host::Storage;

/// The first line of the file. The second is a number of milliseconds.
const MAGIC: &str = "lockstep-token 1";

#[derive(Debug, thiserror::Error)]
pub enum TokenStoreError {
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{}: expected `{MAGIC}` and a token timeout; remove the file, and wait for the previous `token` before the next start", .0.display())]
    Malformed(PathBuf),
}

pub struct TokenStore {
    storage: Arc<dyn Storage>,
    path: PathBuf,
    earlier: Duration,
    /// The longest timeout of this run.
    longest: Mutex<Duration>,
}

impl TokenStore {
    /// Records `token`: at once if it is longer than the saved one, else when that has passed. `role` selects the file.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn open(
        storage: Arc<dyn Storage>,
        root: &Path,
        role: &str,
        token: Duration,
    ) -> Result<Arc<Self>, TokenStoreError> {
        let earlier = read(&*storage, root, role)?;
        let store = Arc::new(Self { storage, path: path(root, role), earlier, longest: Mutex::new(token) });
        if token != earlier {
            // A full or hung disk must not keep the node out. It gives no vote in its first token either.
            let store = Arc::clone(&store);
            threads::spawn(move || {
                threads::sleep(if token < earlier { vote_lease_duration(earlier) } else { Duration::ZERO });
                while store.raise(Duration::ZERO).is_err() {
                    threads::sleep(token);
                }
            });
        }
        Ok(store)
    }

    /// The longest timeout of the previous run.
    pub fn earlier(&self) -> Duration {
        self.earlier
    }

    /// Saves the longest timeout of this run, which `token` may raise.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn raise(&self, token: Duration) -> Result<(), TokenStoreError> {
        let mut longest = self.longest.lock();
        *longest = token.max(*longest);
        let text = format!("{MAGIC}\n{}\n", longest.as_millis());
        self.storage
            .replace(&self.path, text.as_bytes())
            .map_err(|source| TokenStoreError::Io { path: self.path.clone(), source })
    }
}

fn path(root: &Path, role: &str) -> PathBuf {
    root.join("var/lib/corosync").join(format!("lockstep-{role}-token"))
}

/// The saved timeout, or zero.
///
/// # Errors
/// If the file exists but cannot be read.
pub fn read(storage: &dyn Storage, root: &Path, role: &str) -> Result<Duration, TokenStoreError> {
    let path = path(root, role);
    match storage.read(&path, u64::MAX) {
        Ok(text) => parse(&String::from_utf8_lossy(&text)).ok_or(TokenStoreError::Malformed(path)),
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(Duration::ZERO),
        Err(source) => Err(TokenStoreError::Io { path, source }),
    }
}

fn parse(text: &str) -> Option<Duration> {
    let milliseconds = text.strip_prefix(MAGIC)?.strip_prefix('\n')?.trim_end().parse().ok()?;
    TOKEN_RANGE_MS.contains(&milliseconds).then(|| Duration::from_millis(milliseconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_learns_the_longest_token_of_the_previous_run() {
        let root = tempfile::tempdir().unwrap();
        let seconds = Duration::from_secs;
        let open = |token| {
            TokenStore::open(Arc::new(crate::host::System::default()), root.path(), "node", seconds(token))
        };
        let first = open(30).unwrap();
        assert_eq!(first.earlier(), Duration::ZERO);
        [90, 10].into_iter().for_each(|token| first.raise(seconds(token)).unwrap());
        assert_eq!([open(10), open(10)].map(|store| store.unwrap().earlier()), [seconds(90); 2]);
        for text in ["", "lockstep-token 2\n1000\n", "lockstep-token 1\n99999999\n"] {
            assert_eq!(parse(text), None);
        }
    }
}
