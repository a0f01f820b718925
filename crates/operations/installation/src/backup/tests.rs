use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{EntryType, Header};
use tempfile::TempDir;

use super::archive::Backup;
use super::contents::{self, CIB};
use super::restore::{self, Options};

const KEY: &str = "etc/corosync/authkey";
const IDENTITY: &str = "var/lib/glusterd/glusterd.info";
const PEER: &str = "var/lib/glusterd/peers/b";
const VOLUME: &str = "var/lib/glusterd/vols/v/info";
const LOG: &str = "var/lib/glusterd/lockstep/pool";
const VIEWS: &str = "var/lib/corosync/lockstep-node";

const FORCE: Options = Options { shared: false, force: true };

fn node(files: &[&str], text: &str) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for path in files.iter().map(|file| root.path().join(file)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, PermissionsExt::from_mode(0o640)).unwrap();
    }
    root
}

fn archive() -> Vec<u8> {
    let root = node(&[KEY, IDENTITY, PEER, VOLUME, CIB, LOG, VIEWS], "saved");
    let (entries, warnings) = contents::collect(root.path()).unwrap();
    assert_eq!(warnings, [""; 0]);
    let backup = Backup { host: "a".into(), products: ["drbd".into()].into(), entries };
    let mut bytes = Vec::new();
    backup.write(&mut bytes).unwrap();
    assert_eq!(Backup::read(&bytes[..]).unwrap(), backup);
    bytes
}

fn restore(root: &TempDir, host: &str, options: &Options) -> Result<Vec<String>, String> {
    let backup = Backup::read(&archive()[..]).unwrap();
    restore::run(&backup, root.path(), host, options).map_err(|error| format!("{error:#}"))
}

fn saved(root: &TempDir) -> Vec<&'static str> {
    let is_saved = |file: &&str| fs::read(root.path().join(file)).is_ok_and(|text| text == b"saved");
    [KEY, IDENTITY, PEER, VOLUME, CIB, LOG, VIEWS].into_iter().filter(is_saved).collect()
}

#[test]
fn shared_state_is_restored_only_on_request_and_votes_never() {
    let root = node(&[], "");
    let report = restore(&root, "a", &Options::default()).unwrap();
    assert!(report.concat().contains("--shared"), "{report:?}");
    assert_eq!(saved(&root), [KEY, IDENTITY, PEER]);
    assert_eq!(root.path().join(KEY).metadata().unwrap().mode() & 0o7777, 0o640);
    restore(&root, "a", &Options { shared: true, force: false }).unwrap();
    assert_eq!(saved(&root), [KEY, IDENTITY, PEER, VOLUME, CIB]);
}

#[test]
fn the_key_and_the_state_of_geo_replication_are_saved() {
    let files = [
        "var/lib/glusterd/geo-replication/secret.pem",
        "var/lib/glusterd/geo-replication/v_far_s/monitor.status",
    ];
    let (entries, _) = contents::collect(node(&files, "saved").path()).unwrap();
    assert_eq!(files.map(|file| entries.contains_key(Path::new(file))), [true; 2]);
}

#[test]
fn another_host_and_other_contents_need_force() {
    for (files, host, reason) in [(&[][..], "b", "is of \"a\""), (&[KEY], "a", "/etc/corosync/authkey")] {
        let root = node(files, "other");
        let error = restore(&root, host, &Options::default()).unwrap_err();
        assert!(error.contains(reason) && saved(&root).is_empty(), "{error}");
        restore(&root, host, &FORCE).unwrap();
        assert_eq!(saved(&root), [KEY, IDENTITY, PEER]);
    }
}

#[test]
fn an_empty_pool_is_replaced_and_one_in_use_is_not() {
    let root = node(&[IDENTITY, LOG], "other");
    restore(&root, "a", &FORCE).unwrap();
    assert!(!root.path().join(LOG).exists());
    for files in [[LOG, PEER], [IDENTITY, VOLUME]] {
        let root = node(&files, "other");
        assert!(restore(&root, "a", &FORCE).unwrap_err().contains("has a GlusterFS pool"));
        assert_eq!(saved(&root), [""; 0]);
    }
}

#[test]
fn a_link_is_saved_as_its_target_and_not_written_through() {
    let root = node(&["elsewhere", "etc/corosync/corosync.conf"], "other");
    symlink("../../elsewhere", root.path().join(KEY)).unwrap();
    symlink("missing", root.path().join("etc/corosync/dangling")).unwrap();
    let (entries, warnings) = contents::collect(root.path()).unwrap();
    assert_eq!(entries[Path::new(KEY)].contents.as_deref(), Some(&b"other"[..]));
    assert!(matches!(&warnings[..], [only] if only.contains("dangling")), "{warnings:?}");
    restore(&root, "a", &FORCE).unwrap();
    assert_eq!(fs::read(root.path().join("elsewhere")).unwrap(), b"other");
}

#[test]
fn a_damaged_archive_is_refused() {
    let whole = archive();
    for length in 0..whole.len() {
        assert!(Backup::read(&whole[..length]).is_err(), "{length} bytes");
    }
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;
    assert!(Backup::read(&flipped[..]).is_err());
}

#[test]
fn an_archive_with_other_members_is_refused() {
    let read = |members: &[(&str, EntryType, &str)]| {
        let mut tar = tar::Builder::new(Vec::new());
        for (path, kind, text) in members {
            let mut header = Header::new_gnu();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_entry_type(*kind);
            header.set_size(text.len() as u64);
            header.set_mode(0o4755);
            header.set_cksum();
            tar.append(&header, text.as_bytes()).unwrap();
        }
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(&tar.into_inner().unwrap()).unwrap();
        Backup::read(&gzip.finish().unwrap()[..]).map_err(|error| format!("{error:#}"))
    };
    let manifest = |text| ("lockstep-backup.json", EntryType::Regular, text);
    let first = manifest(r#"{"version":1}"#);
    let file = |path| (path, EntryType::Regular, "");
    assert_eq!(read(&[first, file(KEY)]).unwrap().entries[Path::new(KEY)].mode, 0o755);
    for (members, reason) in [
        (&[file(KEY)][..], "has not written it"),
        (&[manifest(r#"{"version":2}"#)], "version 2"),
        (&[first, file("etc/passwd")], "not a path"),
        (&[first, file("etc/corosync/../passwd")], "not a path"),
        (&[first, file("/etc/corosync/authkey")], "not a path"),
        (&[first, file(LOG)], "not a path"),
        (&[first, (KEY, EntryType::Symlink, "")], "neither"),
        (&[first, (KEY, EntryType::Link, "")], "neither"),
        (&[first, file(KEY), file(KEY)], "twice"),
        (&[first, file(KEY), file("etc/corosync")], "below a file"),
    ] {
        let error = read(members).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}
