//! The volume's availability, judged from connection state without calling a brick.

use super::Volume;

impl Volume {
    /// The names of the subvolumes whose responsive bricks are not a quorum or include no data brick.
    pub fn unavailable_subvolumes(&self) -> Vec<&str> {
        let is_responsive = |brick| self.transport.is_responsive(brick);
        let unavailable = (0..self.subvolumes.len()).filter(|at| !self.is_served_by(*at, is_responsive));
        unavailable.map(|at| self.subvolumes[at].name.as_str()).collect()
    }

    /// Whether any subvolume can serve requests.
    pub fn has_available_subvolume(&self) -> bool {
        self.unavailable_subvolumes().len() < self.subvolumes.len()
    }

    /// Whether too few bricks of subvolume `at` are connected to serve any request.
    pub(super) fn is_down(&self, at: usize) -> bool {
        !self.is_served_by(at, |brick| self.transport.connection(brick).is_some())
    }

    pub(super) fn has_subvolume_down(&self) -> bool {
        (0..self.subvolumes.len()).any(|at| self.is_down(at))
    }

    /// Whether the subvolume that contains `brick` would stay available without it. `brick` is the number by
    /// which the transport identifies the brick.
    pub fn can_spare(&self, brick: usize) -> bool {
        let is_left = |other| other != brick && self.transport.is_responsive(other);
        let mut own = (0..self.subvolumes.len()).filter(|at| self.brick_numbers(*at).contains(&brick));
        own.all(|at| self.is_served_by(at, is_left))
    }

    fn is_served_by(&self, at: usize, is_usable: impl Fn(usize) -> bool) -> bool {
        match self.disperse_set(at) {
            Some(set) => set.is_served_by(is_usable),
            None => self.subvolumes[at].is_served_by(is_usable),
        }
    }
}
