//! Drills with a name. Each is the shortest sequence that has shown one kind of fault.

use procedures::{Episode, Fault, Kind, Mistake, Sequence};

use super::recipe::Recipe;

pub fn recipes() -> Vec<Recipe> {
    let printed = Episode::as_printed;
    let stalled_stop = Episode { fault: Some((Fault::Stall, 0)), ..printed("restart") };
    // The steps are: `reset-brick start`, a power cut, the swap, and the mount of the new disk.
    let unmounted_disk = Episode { mistake: Some((Mistake::Skip, 3)), ..printed("replace-disk") };
    let rows = [
        (
            "mirror-grown-twice",
            true,
            Kind::Mirror,
            vec![printed("grow"), printed("switch"), printed("grow-offline")],
        ),
        ("mirror-split-brain", true, Kind::Mirror, vec![printed("resolve")]),
        ("volume-restore", true, Kind::Volume, vec![printed("restore")]),
        ("volume-restore-without-bricks", false, Kind::Volume, vec![printed("retire-disks")]),
        ("volume-disk-not-mounted", false, Kind::Volume, vec![unmounted_disk]),
        ("volume-stalled-stop", false, Kind::Volume, vec![stalled_stop]),
        ("geo-failback", false, Kind::Geo, vec![printed("fail-over-in-a-transfer")]),
        ("geo-backlog", false, Kind::Geo, vec![printed("backlog")]),
        ("geo-secondary-disk", false, Kind::Geo, vec![printed("replace-secondary-disk")]),
    ];
    let recipe = |(name, is_quick, kind, episodes): (&str, _, _, _)| Recipe {
        name: name.to_owned(),
        is_quick,
        kind,
        sequence: Sequence { seed: 0, episodes },
    };
    rows.into_iter().map(recipe).collect()
}
