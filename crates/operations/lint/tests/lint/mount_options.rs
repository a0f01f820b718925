//! Options that the mount helpers would refuse.

use lint::Code;

use crate::scratch::Scratch;

fn reasons(root: &Scratch) -> Vec<String> {
    let found = root.lint().findings.into_iter().filter(|finding| finding.code == Code::Unsupported);
    found.map(|finding| finding.reason).filter(|reason| reason.contains("mount option")).collect()
}

#[test]
fn in_fstab() {
    let mut root = Scratch::empty();
    let fstab = "a:/v /a glusterfs _netdev,x-systemd.automount,xlator-option=transport.address-family=inet 0 0\n\
                 [fd00::1]:/v /b glusterfs _netdev,worm,backup-volfile-servers=[fd00::2] 0 0\n\
                 /dev/sdb /c gfs2 noauto,acl,rgrplvb,suiddir 0 0\n\
                 /dev/sdc /d ext4 noacl 0 0\n";
    root.write("etc/fstab", fstab);
    let found = reasons(&root);
    assert!(found.len() == 2, "{found:?}");
    assert!(found[0].contains("/b: mount option worm is unsupported"), "{found:?}");
    assert!(found[1].contains("/c: mount option suiddir is unsupported"), "{found:?}");
}

#[test]
fn in_a_filesystem_resource() {
    let root = Scratch::of("pair");
    assert_eq!(reasons(&root), [""; 0]);
    root.replace("crm.conf", "fstype=gfs2", "fstype=gfs2 options=noatime,noacl");
    assert!(matches!(&reasons(&root)[..], [reason] if reason.contains("noacl is unsupported")));
}
