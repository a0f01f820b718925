//! The volume's availability, judged from connection state without calling a brick.

use super::Volume;

impl Volume {
    /// The names of the subvolumes whose responsive bricks are not a quorum or include no data brick.
    pub fn unavailable_subvolumes(&self) -> Vec<&str> {
        let is_responsive = |brick| self.transport.is_responsive(brick);
        let unavailable = self.subvolumes.iter().filter(|subvolume| !subvolume.is_served_by(is_responsive));
        unavailable.map(|subvolume| subvolume.name.as_str()).collect()
    }

    /// Whether a subvolume would stay available without `brick`, which is a transport number.
    pub fn can_spare(&self, brick: usize) -> bool {
        let is_left = |other| other != brick && self.transport.is_responsive(other);
        let mut own = self.subvolumes.iter().filter(|subvolume| subvolume.brick_numbers().contains(&brick));
        own.all(|subvolume| subvolume.is_served_by(is_left))
    }
}
