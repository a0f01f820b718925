//! What a secondary does for itself when it takes the primary's place: it applies the patches that a session has left.

use gluster_client::{Errno, FileSystem};
use gluster_format::{Gfid, ROOT};
use uuid::Uuid;

use crate::error::{During, Error, Failure, Result, Step, Subject};
use crate::mirror::{Memory, Mirror, Origin, Situation};
use crate::patch::{Patch, Patches};
use crate::watch::Watch;
use crate::{Contents, Options, Primary, Protection, Round, Stamps, State, Volumes};

/// The files that were being overwritten when their session ended.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct Completion {
    /// How many are whole again.
    pub completed: usize,
    /// The path, step and error of each of the others.
    pub failures: Vec<String>,
}

/// Can be repeated after an interruption. Changes no file once a client has written to the volume. A clone of a secondary
/// has no stamp and records no writes, so only `was_read_only` vouches for it.
///
/// # Errors
/// If the volume cannot be searched for patches.
pub async fn complete_files(
    secondary: &FileSystem,
    has_shards: bool,
    was_read_only: bool,
    now_s: &dyn Fn() -> u64,
) -> Result<Completion, String> {
    // The patches take the place of the primary.
    let volumes = Volumes { primary: secondary, secondary };
    let search = async {
        let Some(patches) = Patches::find(volumes).await? else { return Ok(None) };
        let files = patches.files().await?;
        Ok::<_, Errno>(Some((patches, files, Stamps::read(secondary).await?)))
    };
    let explain = async |file: Gfid, error: Error| {
        volumes.explain(&Failure { subject: Subject::Inode(file), error }).await
    };
    let mut completion = Completion::default();
    let (patches, files, stamps) = match search.await.during(Step::ReadSecondary) {
        Ok(Some(found)) => found,
        Ok(None) => return Ok(completion),
        Err(error) => return Err(explain(ROOT, error).await),
    };
    let claim = stamps.newest().map(|stamp| stamp.claim);
    let options = Options {
        jobs: 1,
        ignores_deletes: false,
        copies_xattrs: false,
        copies_acls: false,
        has_shards,
        durable_bytes: u64::MAX,
        clock_skew_s: 0,
    };
    let round = Round {
        volumes,
        options,
        session: Uuid::nil(),
        primary: &Primary::new(Uuid::nil(), ""),
        unstamped: Contents::Copied,
        protection: Protection::Lifted,
        checkpoint_s: None,
        now_s,
        is_cancelled: &|| false,
    };
    let mirror = Mirror {
        volumes,
        options,
        situation: Situation {
            state: State::FailedOver,
            agreed_s: None,
            is_unguarded: false,
            copies_limits: false,
        },
        origin: Origin::Records,
        comparison: None,
        shards_may_wait: false,
        memory: &Memory::default(),
        watch: &Watch::new(round, claim),
        outcome: Default::default(),
        touched: Default::default(),
        has_kept: Default::default(),
        file_locks: Default::default(),
    };
    let is_untouched = |patch: &Patch| match claim {
        Some(claim) => claim == patch.claim && stamps.is_watched && stamps.foreign_write_s.is_none(),
        None => was_read_only,
    };
    for file in files {
        let complete = async {
            let Some(patch) = patches.read(file).await? else { return Ok(()) };
            if !is_untouched(&patch) {
                return Err(Errno::BUSY).during(Step::PatchWritten);
            }
            for piece in &patch.pieces {
                mirror.apply_piece(&patches, piece).await?;
            }
            Ok(patches.remove(file).await?)
        };
        match complete.await.during(Step::ApplyPatch) {
            Ok(()) => completion.completed += 1,
            Err(error) => completion.failures.push(explain(file, error).await),
        }
    }
    Ok(completion)
}
