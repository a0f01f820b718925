//! How the bricks of one DHT subvolume store a file: as copies, or as fragments.

use gluster_conf::Refusal;
use serde::{Deserialize, Serialize};

/// The most fragments into which the erasure code can split a stripe (`EC_METHOD_MAX_FRAGMENTS`).
pub const DATA_BRICKS_MAX: u32 = 16;

/// The shape of each set of bricks in a volume.
///
/// Its fields are serialized among those of the enclosing type. A dispersed volume has no `replicas` field,
/// so a release without dispersal fails to decode it instead of taking its fragments for whole files.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Geometry {
    /// Each brick of a set has whole files.
    Replicated {
        /// The replica count, including the arbiter. 1 for a plain distributed volume.
        replicas: u32,
        /// The last brick of each replica set stores only names and metadata.
        has_arbiter: bool,
    },
    /// Each brick of a set has one fragment of every file.
    Dispersed {
        /// The number of bricks in a set.
        disperse_count: u32,
        /// How many of them can be lost.
        redundancy_count: u32,
    },
}

impl Geometry {
    /// Sets of `replicas` copies, without an arbiter.
    pub const fn replicated(replicas: u32) -> Self {
        Self::Replicated { replicas, has_arbiter: false }
    }

    /// The number of bricks in each set, at least 1.
    pub fn set_size(self) -> usize {
        let (Self::Replicated { replicas: size, .. } | Self::Dispersed { disperse_count: size, .. }) = self;
        size.max(1) as usize
    }

    /// The `replica_count`, which is 1 for a dispersed volume.
    pub fn replicas(self) -> u32 {
        match self {
            Self::Replicated { replicas, .. } => replicas.max(1),
            Self::Dispersed { .. } => 1,
        }
    }

    pub const fn has_arbiter(self) -> bool {
        matches!(self, Self::Replicated { has_arbiter: true, .. })
    }

    /// The `disperse_count` and `redundancy_count`, which are 0 unless the volume is dispersed.
    pub const fn disperse_counts(self) -> (u32, u32) {
        match self {
            Self::Replicated { .. } => (0, 0),
            Self::Dispersed { disperse_count, redundancy_count } => (disperse_count, redundancy_count),
        }
    }

    /// How many fragments are needed to read a file, or `None` unless the volume is dispersed.
    pub const fn data_bricks(self) -> Option<usize> {
        match self {
            Self::Replicated { .. } => None,
            Self::Dispersed { disperse_count, redundancy_count } => {
                Some(disperse_count.saturating_sub(redundancy_count) as usize)
            }
        }
    }

    /// The translator that joins the bricks of a set, without `cluster/`.
    pub const fn translator(self) -> &'static str {
        match self {
            Self::Replicated { .. } => "replicate",
            Self::Dispersed { .. } => "disperse",
        }
    }

    /// The word that precedes the size of a set in a command.
    pub const fn keyword(self) -> &'static str {
        match self {
            Self::Replicated { .. } => "replica",
            Self::Dispersed { .. } => "disperse",
        }
    }

    /// Checks that the erasure code supports the counts, and that the data bricks are a majority.
    ///
    /// # Errors
    /// With the message of GlusterFS's CLI.
    pub fn check(self) -> Result<(), Refusal> {
        let Self::Dispersed { disperse_count, redundancy_count } = self else { return Ok(()) };
        let limit = disperse_count.div_ceil(2);
        if !(1..limit).contains(&redundancy_count) {
            return Refusal::new(format!(
                "redundancy must be greater than or equal to 1 and less than {limit} for a disperse {disperse_count} volume"
            ));
        }
        if disperse_count - redundancy_count > DATA_BRICKS_MAX {
            return Refusal::new(format!(
                "disperse-data bricks must be less than or equal to {DATA_BRICKS_MAX}"
            ));
        }
        Ok(())
    }
}
