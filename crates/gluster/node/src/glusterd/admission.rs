//! Decides whether a directory may serve as a brick, from what it holds and whose it is. `force` overrules no
//! refusal, because moving the directory aside is always possible and loses nothing.

mod contents;
mod copies;
pub mod founding;
mod inventory;
mod past;
mod service_record;
mod sharding;

use std::fmt::Display;

use gluster_api::{Brick, Refusal, Volume};

use super::local_server::LocalServer;
use super::overlap;
pub use contents::{Contents, Origin};
use copies::Omission;
pub use inventory::Inventory;
pub use past::Past;
pub use service_record::{ServiceRecord, forget_outdated_records};
pub use sharding::ShardedFiles;

/// What a directory is about to become.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Purpose {
    /// A brick of a new volume, which takes over the files. [`founding`] decides which directories go together.
    Founding,
    /// A new brick of an existing volume.
    Joining,
    /// A brick that returns to its replica set or disperse set, where self-heal trusts it or overwrites it.
    Replica,
    /// A brick that returns, and that no other brick can overwrite.
    OnlyCopy,
    /// The same in `reset-brick … commit`, which takes an outdated directory with `--accept-data-loss`.
    LastResort,
}

impl Purpose {
    /// The purpose of a directory in the place of one of the volume's bricks.
    pub fn of_brick_in(volume: &Volume) -> Self {
        if volume.is_redundant() { Self::Replica } else { Self::OnlyCopy }
    }
}

/// Refuses a directory whose files would be lost, or would pass for the volume's current ones.
pub fn check(brick: &dyn Display, contents: &Contents, purpose: Purpose) -> Result<(), Refusal> {
    const RIGHT_DISK: &str = "Mount the right disk, or move the directory aside";
    const ROLLED_BACK: &str = "If this server's system disk has been rolled back instead, its record is outdated: \
                               stop glusterd, remove lockstep/served-bricks from its working directory, and start it";
    const OTHER_BRICKS: &str = "start the other bricks with 'volume start … force', and run";
    let objection = match (purpose, &contents.origin) {
        (_, Origin::Alias(other)) => format!("is the same directory as the brick {other}. Name another one"),
        (_, Origin::Overlap(other)) => overlap::objection(other),
        (_, Origin::Subdirectory) => {
            "was a directory inside a brick, so clients could not read its files. Name that brick's own directory, or name \
             an empty one and copy the files into a mount"
                .to_owned()
        }
        (Purpose::Joining, _) if contents.has_entries => {
            "is not empty: as a new brick it would lose its files, or pass old ones off as current. Move the \
             directory aside, or name an empty one"
                .to_owned()
        }
        (Purpose::Founding | Purpose::Joining, _)
        | (_, Origin::Blank | Origin::Current | Origin::Unrecorded)
        | (Purpose::OnlyCopy | Purpose::LastResort, Origin::Plain)
        | (Purpose::LastResort, Origin::Superseded) => return Ok(()),
        (Purpose::OnlyCopy, Origin::Superseded) if !contents.has_entries => return Ok(()),
        (Purpose::OnlyCopy, Origin::Superseded) => format!(
            "is not the directory that last served as this brick, so it may lack files. Mount the right disk. If that \
             is lost, {OTHER_BRICKS} 'reset-brick … commit force' with --accept-data-loss for this one. {ROLLED_BACK}"
        ),
        (_, Origin::UncountedCopy) => format!(
            "is a copy whose original 'reset-brick … start' has not counted, so nothing shows that it is whole. Compare it with the \
             original, as by 'diff -r --no-dereference'. If they are equal, or if GlusterFS has served the copy since, {OTHER_BRICKS} 'reset-brick … start' and \
             'reset-brick … commit force' for this one"
        ),
        (_, Origin::OtherVolume(id)) => {
            format!("holds a brick of another volume, with the id {id}. {RIGHT_DISK}")
        }
        (_, Origin::OtherBrick(other)) => {
            format!("holds another brick of this volume, last served as {other}. {RIGHT_DISK}")
        }
        (_, Origin::FlawedCopy(omission)) => {
            let lacking = if *omission == Omission::HardLinks { "hard links" } else { "xattrs" };
            let otherwise = match purpose {
                Purpose::Replica => "Or empty the directory, and let self-heal fill it",
                _ => {
                    "If the original is lost, move the copy aside, commit an empty directory, and copy into a mount only the files that it lacks"
                }
            };
            format!(
                "is a copy of a brick without its {lacking}. Copy it again, to an empty directory, with 'cp -aT' or 'rsync -aHAX'. {otherwise}"
            )
        }
        (Purpose::Replica, Origin::Plain) => {
            format!("holds files that are not the volume's, and self-heal would delete them. {RIGHT_DISK}")
        }
        (Purpose::Replica, Origin::Superseded) => format!(
            "is not the directory that last served as this brick, or has changes that --accept-data-loss has given up, so \
             its files may differ from the volume's. {RIGHT_DISK} and let 'reset-brick' fill a new one. Keep the old one until you know that the volume has its files. {ROLLED_BACK}"
        ),
    };
    Refusal::new(format!("{brick} {objection}"))
}

/// Checks the directory of one of this server's bricks before it starts.
pub fn check_start(local: &LocalServer, volume: &Volume, brick: &Brick) -> Result<(), Refusal> {
    crate::outline::check_pools_definition(volume, brick)?;
    let contents =
        Contents::read(local, volume.id, brick).map_err(|error| Refusal(format!("{brick}: {error}")))?;
    check(brick, &contents, Purpose::of_brick_in(volume))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn each_origin_is_admitted_only_where_it_does_no_harm() {
        let purposes =
            [Purpose::Founding, Purpose::Joining, Purpose::Replica, Purpose::OnlyCopy, Purpose::LastResort];
        for (origin, has_entries, expected) in [
            (Origin::Blank, false, [true, true, true, true, true]),
            (Origin::Current, true, [true, false, true, true, true]),
            (Origin::Unrecorded, true, [true, false, true, true, true]),
            (Origin::UncountedCopy, true, [true, false, false, false, false]),
            (Origin::Superseded, true, [true, false, false, false, true]),
            (Origin::Superseded, false, [true, true, false, true, true]),
            (Origin::FlawedCopy(Omission::HardLinks), true, [true, false, false, false, false]),
            (Origin::Plain, true, [true, false, false, true, true]),
            (Origin::OtherBrick("a:/2".into()), true, [true, false, false, false, false]),
            (Origin::OtherVolume(Uuid::nil()), true, [true, false, false, false, false]),
            (Origin::OtherVolume(Uuid::nil()), false, [true, true, false, false, false]),
            (Origin::Overlap("/2".into()), true, [false, false, false, false, false]),
            (Origin::Subdirectory, true, [false, false, false, false, false]),
            (Origin::Alias("a:/2".into()), false, [false, false, false, false, false]),
        ] {
            let contents = Contents { origin, has_entries, root_range: None };
            let admitted = purposes.map(|purpose| check(&"a:/1", &contents, purpose).is_ok());
            assert_eq!(admitted, expected, "{contents:?}");
        }
    }
}
