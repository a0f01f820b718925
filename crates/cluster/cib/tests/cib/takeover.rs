//! Which resources the write lease protects.

use cluster_cib::Element;
use cluster_model::Takeover;

use crate::{accepted, cib, set, with_xml};

const DISK: &str = "primitive disk ocf:lockstep:drbd params drbd_resource=r0\nms disks disk";

const MIRROR: &str = "primitive disk ocf:lockstep:drbd params drbd_resource=r0
    ms disks disk meta notify=true
    colocation with-data inf: site disks:Master
    order data-first inf: disks:promote site:start
    primitive fs Filesystem params device=/dev/drbd0 directory=/srv fstype=ext4
    primitive ip IPaddr2 params ip=10.0.0.9
    primitive web nginx";

const SAN: &str = "primitive san Filesystem params device=/dev/mapper/lun directory=/srv/san fstype=xfs";

const DB: &str = "primitive db ocf:heartbeat:mysql";

fn needing_fencing(cib: &Element) -> String {
    Vec::from_iter(Takeover::new(&accepted(cib)).needing_fencing()).join(" ")
}

#[test]
fn only_what_obeys_the_lease_needs_no_fencing() {
    let gfs2 = "primitive dlm ocf:pacemaker:controld
        primitive gfs Filesystem params device=/dev/sdb directory=/srv fstype=gfs2
        primitive web systemd:nginx
        group base dlm gfs
        order base-first inf: bases web
        clone bases base";
    for (text, expected) in [
        (format!("{MIRROR}\ngroup site fs ip web"), ""),
        (format!("{MIRROR}\ngroup site ip fs web"), ""),
        (format!("{MIRROR}\n{DB} params datadir=/srv/mysql\ngroup site fs ip db web"), ""),
        (format!("{MIRROR}\n{DB} params datadir=/srv/../var\ngroup site fs ip web db"), "db"),
        (format!("{MIRROR}\n{DB}\ngroup site fs ip db web"), "db web"),
        (format!("{MIRROR}\n{DB} meta requires=quorum\ngroup site fs ip db web"), ""),
        (format!("{MIRROR}\n{SAN}\n{DB} params datadir=/srv/san/db\ngroup site fs ip web san db"), "db san"),
        (format!("{MIRROR}\n{SAN}\ngroup site fs ip web\norder o 0: san site"), "fs ip san web"),
        (format!("{MIRROR}\n{SAN}\ngroup site fs ip web\norder o inf: san disks"), "disk fs ip san web"),
        (format!("{MIRROR}\n{SAN}\ngroup site fs ip web\norder o inf: san web"), "san web"),
        (format!("{MIRROR}\n{SAN}\ngroup site fs ip web\norder o inf: web:stop san:stop"), "san web"),
        (format!("{MIRROR}\ngroup site fs web"), "ip"),
        (format!("{MIRROR}\ngroup site fs ip web meta ordered=false"), "fs ip web"),
        (format!("{MIRROR}\ngroup site fs ip web meta collocated=false"), "fs ip web"),
        (format!("{MIRROR}\ngroup site fs ip web").replace("lockstep", "linbit"), "disk fs ip web"),
        (gfs2.to_owned(), ""),
        (gfs2.replace("fstype=gfs2", "fstype=ocfs2"), "gfs web"),
        (gfs2.replace("fstype=gfs2", "fstype=gfs2 options=lockproto=lock_nolock"), "gfs web"),
        ("primitive gfs Filesystem params device=/dev/sdb directory=/srv fstype=gfs2".to_owned(), "gfs"),
        ("primitive power stonith:fence_apc".to_owned(), ""),
    ] {
        assert_eq!(needing_fencing(&cib(&text)), expected, "{text}");
    }
}

#[test]
fn a_weak_constraint_proves_no_dependency() {
    let text = format!("{DISK}\nprimitive web nginx\nprimitive other Dummy meta requires=nothing");
    let sets = |requires_all: bool| {
        format!(
            "<rsc_order id='k'><resource_set sequential='false' require-all='{requires_all}'><resource_ref id='disks'/>
             <resource_ref id='other'/></resource_set><resource_set><resource_ref id='web'/></resource_set></rsc_order>"
        )
    };
    for (xml, expected) in [
        (&*sets(true), ""),
        (&sets(false), "web"),
        ("<rsc_colocation id='k' score='INFINITY' rsc='web' with-rsc='disks'/>", ""),
        ("<rsc_colocation id='k' score='INFINITY' rsc='web' with-rsc='disks' node-attribute='site'/>", "web"),
        ("<rsc_order id='k' first='disks' then='web' kind='Serialize'/>", "web"),
    ] {
        let cib = with_xml(&text, "constraints", xml);
        assert_eq!(needing_fencing(&cib), expected, "{xml}");
        assert_eq!(Takeover::new(&accepted(&cib)).on_leased_storage(), ["disk", "web"].into(), "{xml}");
    }
}

#[test]
fn a_parameter_that_depends_on_the_node_proves_nothing() {
    let on_a = "<expression attribute='#uname' operation='eq' value='a'/>";
    for (rule, expected) in [("", ""), (on_a, "fs")] {
        let xml = format!(
            "<primitive id='fs' class='ocf' provider='heartbeat' type='Filesystem'>{}</primitive>",
            set("instance_attributes", rule, "device=/dev/drbd0")
        );
        let cib = with_xml(&format!("{DISK}\norder o inf: disks:promote fs:start"), "resources", &xml);
        assert_eq!(needing_fencing(&cib), expected);
    }
}

#[test]
fn a_returning_node_keeps_what_was_not_taken_over() {
    let text =
        format!("{MIRROR}\nprimitive app Dummy\ngroup site fs ip web app\n{SAN}\n{DB}\ngroup own san db");
    let configuration = accepted(&cib(&text));
    let takeover = Takeover::new(&configuration);
    assert_eq!(takeover.needing_write_lease(), ["disk"].into());
    assert_eq!(takeover.not_taken_over(|_| false), ["db", "san"].into());
    assert_eq!(takeover.not_taken_over(|id| id == "db"), ["san"].into());
    assert_eq!(takeover.not_taken_over(|id| id == "san"), [].into());
}
