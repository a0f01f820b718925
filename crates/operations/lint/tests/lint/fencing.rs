//! A majority replaces fencing only for resources that obey the write lease.

use lint::{Code, Severity};

use crate::scratch::Scratch;

const SITE: &str = "primitive disk ocf:lockstep:drbd params drbd_resource=r0
ms disks disk meta notify=true
primitive fs Filesystem params device=/dev/drbd0 directory=/srv fstype=ext4
primitive web nginx
primitive ping ocf:pacemaker:ping params host_list=10.0.0.254
clone pings ping
group site fs web
colocation with-data inf: site disks:Master
order data-first inf: disks:promote site:start
";

const SAN: &str = "primitive san Filesystem params device=/dev/mapper/lun directory=/san fstype=xfs\n";

fn three_nodes(resources: &str) -> Scratch {
    let root = Scratch::of("three-nodes");
    std::fs::write(root.file("crm.conf"), resources).unwrap();
    // DRBD 9's quorum would be another substitute.
    std::fs::remove_file(root.file("drbd.conf")).unwrap();
    root
}

#[test]
fn a_resource_outside_the_lease_needs_a_fence_device() {
    assert_eq!(three_nodes(SITE).find(Code::FencingMissing), None);
    let finding = three_nodes(&format!("{SITE}{SAN}")).expect(Code::FencingMissing, "primitive san");
    assert!(format!("{finding:?}").contains("the write lease does not cover san:"), "{finding:?}");

    for (more, severity) in [("", Severity::Note), (SAN, Severity::Warning)] {
        let root = three_nodes(&format!("{SITE}{more}property stonith-enabled=false\n"));
        assert_eq!(root.expect(Code::FencingDisabled, "stonith-enabled").severity, severity);
    }
}
