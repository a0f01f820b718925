//! The volume's availability, judged from connection state without calling a brick.

use super::Volume;

/// Which subvolumes can serve requests.
#[derive(Clone, Copy)]
pub struct Health<'a> {
    volume: &'a Volume,
}

impl Volume {
    pub const fn health(&self) -> Health<'_> {
        Health { volume: self }
    }
}

impl<'a> Health<'a> {
    /// The names of the subvolumes whose responsive bricks are not a quorum or include no data brick.
    pub fn unavailable_subvolumes(self) -> Vec<&'a str> {
        let is_responsive = |brick| self.volume.transport.is_responsive(brick);
        let unavailable =
            (0..self.volume.subvolumes.len()).filter(|at| !self.is_served_by(*at, is_responsive));
        unavailable.map(|at| self.volume.subvolumes[at].name.as_str()).collect()
    }

    /// Whether any subvolume can serve requests.
    pub fn has_available_subvolume(self) -> bool {
        self.unavailable_subvolumes().len() < self.volume.subvolumes.len()
    }

    /// Whether too few bricks of subvolume `at` are connected to serve any request.
    pub(super) fn is_down(self, at: usize) -> bool {
        !self.is_served_by(at, |brick| self.volume.transport.connection(brick).is_some())
    }

    pub(super) fn has_subvolume_down(self) -> bool {
        (0..self.volume.subvolumes.len()).any(|at| self.is_down(at))
    }

    /// Whether the subvolume that contains `brick` would stay available without it. `brick` is the number by
    /// which the transport identifies the brick.
    pub fn can_spare(self, brick: usize) -> bool {
        let is_left = |other| other != brick && self.volume.transport.is_responsive(other);
        let mut own =
            (0..self.volume.subvolumes.len()).filter(|at| self.volume.brick_numbers(*at).contains(&brick));
        own.all(|at| self.is_served_by(at, is_left))
    }

    fn is_served_by(self, at: usize, is_usable: impl Fn(usize) -> bool) -> bool {
        match self.volume.disperse_set(at) {
            Some(set) => set.is_served_by(is_usable),
            None => self.volume.subvolumes[at].is_served_by(is_usable),
        }
    }

    /// Whether a subvolume that `remove-brick` is emptying has lost its quorum.
    pub fn has_lost_decommissioned(self) -> bool {
        let mut subvolumes = self.volume.subvolumes.iter().zip(&self.volume.options.is_decommissioned);
        subvolumes.any(|(it, is_leaving)| *is_leaving && (it.up().is_empty() || !it.is_connected()))
    }

    /// Whether all bricks are connected, and have been since the transport's `epoch`.
    pub(crate) fn has_had_all_bricks_since(self, epoch: u64) -> bool {
        let is_whole = |at: usize| match self.volume.disperse_set(at) {
            Some(set) => set.has_all_bricks(),
            None => self.volume.subvolumes[at].up().len() == self.volume.subvolumes[at].replica_count(),
        };
        self.volume.transport.epoch() == epoch && (0..self.volume.subvolumes.len()).all(is_whole)
    }
}
