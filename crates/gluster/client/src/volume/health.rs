//! The volume's availability, judged from connection state without calling a brick.

use super::Volume;

impl Volume {
    /// The names of the subvolumes whose responsive bricks are not a quorum or include no data brick.
    pub fn unavailable_subvolumes(&self) -> Vec<&str> {
        let is_responsive = |brick| self.transport.is_responsive(brick);
        let unavailable = self.subvolumes.iter().filter(|subvolume| !subvolume.is_served_by(is_responsive));
        unavailable.map(|subvolume| subvolume.name.as_str()).collect()
    }

    /// Whether the subvolume that contains `brick` would stay available without it. `brick` is the number by
    /// which the transport identifies the brick.
    pub fn can_spare(&self, brick: usize) -> bool {
        let is_left = |other| other != brick && self.transport.is_responsive(other);
        let mut own = self.subvolumes.iter().filter(|subvolume| subvolume.brick_numbers().contains(&brick));
        own.all(|subvolume| subvolume.is_served_by(is_left))
    }
}
