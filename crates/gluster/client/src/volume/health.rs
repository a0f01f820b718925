//! The volume's availability, judged from connection state without calling a brick.

use gluster_sets::subvolume::Subvolume;

use crate::Transport;

#[derive(Clone, Copy)]
pub struct Health<'a> {
    pub(super) subvolumes: &'a [Subvolume],
    pub(super) is_decommissioned: &'a [bool],
    pub(super) transport: &'a dyn Transport,
}

impl<'a> Health<'a> {
    /// The names of the subvolumes whose responsive bricks are not a quorum or include no data brick.
    pub fn unavailable_subvolumes(self) -> Vec<&'a str> {
        let is_responsive = |brick| self.transport.is_responsive(brick);
        self.subvolumes.iter().filter(|it| !it.is_served_by(is_responsive)).map(Subvolume::name).collect()
    }

    pub fn has_available_subvolume(self) -> bool {
        self.unavailable_subvolumes().len() < self.subvolumes.len()
    }

    /// Whether too few bricks of subvolume `at` are connected to serve any request.
    pub(super) fn is_down(self, at: usize) -> bool {
        !self.subvolumes[at].is_served_by(|brick| self.transport.connection(brick).is_some())
    }

    pub(super) fn has_subvolume_down(self) -> bool {
        (0..self.subvolumes.len()).any(|at| self.is_down(at))
    }

    /// Whether the subvolume of the brick with this transport number would stay available without it.
    pub fn can_spare(self, brick: usize) -> bool {
        let is_left = |other| other != brick && self.transport.is_responsive(other);
        let mut own = self.subvolumes.iter().filter(|it| it.brick_numbers().contains(&brick));
        own.all(|it| it.is_served_by(is_left))
    }

    /// Whether each brick of subvolume `at` is responsive, in the order of the volfile.
    pub fn responsive_bricks(self, at: usize) -> Vec<bool> {
        let numbers = self.subvolumes.get(at).map(Subvolume::brick_numbers).unwrap_or_default();
        numbers.into_iter().map(|brick| self.transport.is_responsive(brick)).collect()
    }

    /// Whether subvolume `at` would be available with only some of its bricks, given in the order of the volfile.
    pub fn could_serve(self, at: usize, is_usable: &[bool]) -> bool {
        let Some(subvolume) = self.subvolumes.get(at) else { return false };
        let numbers = subvolume.brick_numbers();
        subvolume.is_served_by(|brick| numbers.iter().zip(is_usable).any(|(own, is)| *own == brick && *is))
    }

    /// Whether a subvolume that `remove-brick` is emptying has lost its quorum.
    pub fn has_lost_decommissioned(self) -> bool {
        let mut all = self.subvolumes.iter().zip(self.is_decommissioned);
        all.any(|(it, is_leaving)| *is_leaving && !it.is_connected())
    }

    /// Whether all bricks are connected, and have been since the transport's `epoch`.
    pub(crate) fn has_had_all_bricks_since(self, epoch: u64) -> bool {
        self.transport.epoch() == epoch && self.subvolumes.iter().all(Subvolume::has_all_bricks)
    }
}
