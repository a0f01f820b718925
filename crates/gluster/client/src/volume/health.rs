//! Whether the volume can be served, judged from its connections without calling a brick.

use super::Volume;

impl Volume {
    /// Names of the subvolumes whose responsive bricks have no quorum or no file contents.
    pub fn unavailable_subvolumes(&self) -> Vec<&str> {
        let is_responsive = |brick| self.port.is_responsive(brick);
        let unavailable = self.subvolumes.iter().filter(|subvolume| !subvolume.is_served_by(is_responsive));
        unavailable.map(|subvolume| subvolume.name.as_str()).collect()
    }

    /// Whether the other replicas of a brick (by the port's number) can serve its subvolume.
    pub fn can_spare(&self, brick: usize) -> bool {
        let is_left = |other| other != brick && self.port.is_responsive(other);
        let mut own = self.subvolumes.iter().filter(|subvolume| subvolume.numbers().contains(&brick));
        own.all(|subvolume| subvolume.is_served_by(is_left))
    }
}
