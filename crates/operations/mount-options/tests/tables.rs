//! The tables against the originals' own lists, and what they make of lines of fstab.

use std::io::Read;

use fuse::MountFlags;
use mount_options::glusterfs::{Family, Setting, TranslatorOption};
use mount_options::{Effect, Mistake, Table, gfs2, glusterfs};

/// Reads a file of the upstream package for a test to compare with, from `path` or from where `lockstep
/// links` has diverted it. If it is not installed, prints that `test` is skipped and returns `None`.
fn original(test: &str, path: &str, is_original: impl Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
    let files = [path.to_owned(), format!("{path}.distrib")].into_iter().flat_map(std::fs::read);
    let found = files.into_iter().find(|bytes| is_original(bytes));
    if found.is_none() {
        eprintln!("skip {test}: no {path}");
    }
    found
}

#[track_caller]
fn assert_classified<S>(table: &Table<S>, names: &[&str], least: usize) {
    assert!(names.len() >= least, "only {names:?} were found");
    let missing: Vec<_> = names.iter().filter(|name| table.support(name).is_none()).collect();
    assert!(missing.is_empty(), "no class for {missing:?}");
}

#[test]
fn every_option_of_the_original_mount_glusterfs_has_a_class() {
    let test = "every_option_of_the_original_mount_glusterfs_has_a_class";
    let Some(script) = original(test, "/sbin/mount.glusterfs", |bytes| bytes.starts_with(b"#!")) else {
        return;
    };
    let script = String::from_utf8(script).unwrap();
    let functions =
        &script[script.find("\nwith_options()").unwrap()..script.find("\nparse_options()").unwrap()];
    let patterns = functions.lines().map(str::trim).filter(|line| line.starts_with('"'));
    let mut names: Vec<&str> = patterns.flat_map(|line| line.split('"').skip(1).step_by(2)).collect();
    // GlusterFS 11 has added the first.
    names.extend(["inode-table-size", "x-systemd.automount"]);
    assert_classified(&glusterfs::TABLE, &names, 80);
}

#[test]
fn every_option_of_gfs2_5_has_a_class() {
    let test = "every_option_of_gfs2_5_has_a_class";
    let Some(packed) = original(test, "/usr/share/man/man5/gfs2.5.gz", |_| true) else { return };
    let mut page = String::new();
    flate2::read::GzDecoder::new(&packed[..]).read_to_string(&mut page).unwrap();
    let section = page.split("\n.SH ").find(|section| section.starts_with("MOUNT OPTIONS")).unwrap();
    let entries = section.split("\n.TP\n\\fB").skip(1);
    let names: Vec<&str> = entries.filter_map(|entry| entry.split(['=', '\\']).next()).collect();
    assert_classified(&gfs2::TABLE, &names, 19);
}

#[test]
fn options_of_the_kernels_gfs2_that_its_manual_omits_have_a_class() {
    let names = "hostdata ignore_local_fs localcaching debug nodebug upgrade noacl noquota nosuiddir nodiscard \
                 nobarrier norgrplvb noloccookie";
    assert_classified(&gfs2::TABLE, &names.split(' ').collect::<Vec<_>>(), 13);
}

fn gluster(list: &str) -> Result<Vec<Effect<Setting>>, Mistake> {
    glusterfs::TABLE.read(list).collect()
}

#[test]
fn tuning_is_accepted_without_effect() {
    let line = "defaults,_netdev,x-systemd.requires=glusterd.service,kernel-writeback-cache=yes,fopen-keep-cache,\
                fetch-attempts=10,transport=tcp,fuse-mountopts=allow_other";
    assert_eq!(gluster(line), Ok(vec![]));
    assert_eq!(gluster("use-readdirp=no"), Ok(vec![Effect::Own(Setting::ReadDirPlus(false))]));
    assert_eq!(gfs2::TABLE.read("acl,rgrplvb,statfs_percent=5,nobarrier,data=writeback").count(), 0);
}

#[test]
fn unsupported_options_are_refused_by_name() {
    let message = |mistake: Mistake| mistake.to_string();
    for option in [
        "worm",
        "transport=rdma",
        "fuse-mountopts=max_read=4096",
        "xlator-option=*replicate*.consistent-io=on",
        "xlator-option=*dht.xattr-name=trusted.other",
        "xlator-option=*replicate*.no-such-option=1",
    ] {
        let message = message(gluster(&format!("ro,{option}")).unwrap_err());
        assert!(message.starts_with(&format!("mount option {option} is unsupported: ")), "{message}");
    }
    for option in ["noacl", "suiddir", "meta"] {
        let message = message(gfs2::TABLE.read(option).next().unwrap().unwrap_err());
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

#[test]
fn help_states_every_class() {
    let help =
        mount_options::command("mount.gfs2", "The device", &gfs2::TABLE).term_width(0).render_long_help();
    let help = help.to_string();
    for text in
        ["commit=SECONDS", "Accepted, and needs no effect: it only trades", "`suiddir`: Unsupported: "]
    {
        assert!(help.contains(text), "{text} in {help}");
    }
}
