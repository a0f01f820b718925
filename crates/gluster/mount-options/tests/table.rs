//! The table against the original's own list, and what it makes of lines of fstab.

use fuse::MountFlags;
use gluster_mount_options::{Family, Setting, TABLE, TranslatorOption};
use mount_options::{Effect, Mistake};

#[test]
fn every_option_of_the_original_mount_glusterfs_has_a_class() {
    // `lockstep links` diverts the original to the second path.
    let mut files =
        ["/sbin/mount.glusterfs", "/sbin/mount.glusterfs.distrib"].into_iter().flat_map(std::fs::read);
    let Some(script) = files.find(|bytes| bytes.starts_with(b"#!")) else {
        return eprintln!(
            "skip every_option_of_the_original_mount_glusterfs_has_a_class: no /sbin/mount.glusterfs"
        );
    };
    let script = String::from_utf8(script).unwrap();
    let functions =
        &script[script.find("\nwith_options()").unwrap()..script.find("\nparse_options()").unwrap()];
    let patterns = functions.lines().map(str::trim).filter(|line| line.starts_with('"'));
    let mut names: Vec<&str> = patterns.flat_map(|line| line.split('"').skip(1).step_by(2)).collect();
    // GlusterFS 11 has added the first.
    names.extend(["inode-table-size", "x-systemd.automount"]);
    assert!(names.len() >= 80, "only {names:?} were found");
    names.retain(|name| TABLE.support(name).is_none());
    assert!(names.is_empty(), "no class for {names:?}");
}

fn gluster(list: &str) -> Result<Vec<Effect<Setting>>, Mistake> {
    TABLE.read(list).collect()
}

#[test]
fn tuning_is_accepted_without_effect() {
    let line = "defaults,_netdev,x-systemd.requires=glusterd.service,kernel-writeback-cache=yes,fopen-keep-cache,\
                fetch-attempts=10,transport=tcp,fuse-mountopts=allow_other";
    assert_eq!(gluster(line), Ok(vec![]));
    assert_eq!(gluster("use-readdirp=no"), Ok(vec![Effect::Own(Setting::ReadDirPlus(false))]));
}

#[test]
fn unsupported_options_are_refused_by_name() {
    for option in [
        "worm",
        "transport=rdma",
        "fuse-mountopts=max_read=4096",
        "xlator-option=*replicate*.consistent-io=on",
        "xlator-option=*dht.xattr-name=trusted.other",
        "xlator-option=*replicate*.no-such-option=1",
    ] {
        let message = gluster(&format!("ro,{option}")).unwrap_err().to_string();
        assert!(message.starts_with(&format!("mount option {option} is unsupported: ")), "{message}");
    }
}

#[test]
fn invalid_values_are_refused() {
    for option in [
        "ro=1",
        "enable-ino32=no",
        "acl=maybe",
        "context=",
        "backup-volfile-servers=fd00::2:fd00::3",
        "xlator-option=ping-timeout=5",
        "xlator-option=*.ping-timeout=soon",
        "xlator-option=*.quorum-type=most",
        "xlator-option=transport.address-family=unix",
    ] {
        assert!(matches!(gluster(option), Err(Mistake::Value { .. })), "{option}");
    }
}

#[test]
fn a_translator_option_has_the_class_of_what_it_sets() {
    let family = Effect::Own(Setting::ServerFamily(Family::V6));
    assert_eq!(gluster("xlator-option=transport.address-family=inet6"), Ok(vec![family]));
    let [pattern, name, value] = ["*-client-*", "ping-timeout", "5"].map(str::to_owned);
    let timeout = Effect::Own(Setting::Translator(TranslatorOption { pattern, name, value }));
    assert_eq!(gluster("xlator-option=*-client-*.ping-timeout=5"), Ok(vec![timeout]));
    for accepted in [
        "*-client-*.transport.socket.ssl-enabled=off",
        "*-write-behind.flush-behind=off",
        "*md-cache.cache-posix-acl=true",
        "*replicate*.read-subvolume-index=1",
        "*dht.use-readdirp=no",
    ] {
        assert!(gluster(&format!("xlator-option={accepted}")).is_ok(), "{accepted}");
    }
}

#[test]
fn labels_and_flags_go_to_the_kernel() {
    let effects = gluster("context=\"a:b:c:s0:c1,c2\",fuse-mountopts=noexec,rootcontext=a:b:c:s0").unwrap();
    let label = |text: &str| Effect::Label(text.to_owned());
    let expected = [
        label("context=\"a:b:c:s0:c1,c2\""),
        Effect::Flag(MountFlags::NOEXEC, true),
        label("rootcontext=\"a:b:c:s0\""),
    ];
    assert_eq!(effects, expected);
}
