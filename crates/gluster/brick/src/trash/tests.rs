use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use gluster_format::ROOT;
use gluster_format::fop::{Lookup, PrePost, Request, Unlink};
use gluster_format::rpc::Caller;
use rustix::io::{Errno, Result};
use tempfile::TempDir;
use uuid::Uuid;

use crate::brick::Brick;
use crate::client::{Call, Client, ClientId};
use crate::policy::{Policy, TrashPolicy};
use crate::test_brick::{gfid_xdata, is_root, options, reply_to};

fn open(directory: &TempDir) -> Brick {
    let policy = Policy { trash: Some(TrashPolicy::default()), ..Policy::default() };
    Brick::open(options(directory), policy).expect("a brick")
}

/// Creates the file `d/f`, and removes it as the user `uid`.
fn create_and_remove(brick: &Brick, content: &str, uid: u32) -> Result<()> {
    fs::write(brick.root_path().join("d/f"), content).expect("a file");
    let root = Caller::default();
    let user = Caller { uid, ..Caller::default() };
    let client = Client::new(ClientId(1));
    let lookup = |parent, name: &'static str| {
        let xdata = gfid_xdata(&Uuid::new_v4().into_bytes());
        let request = Lookup { parent, name: name.as_bytes().into(), xdata, ..Lookup::default() };
        reply_to::<PrePost>(brick, &Call { caller: &root, client: &client }, Request::Lookup(request), &[])
            .expect("an entry")
            .pre
            .gfid
    };
    let parent = lookup(ROOT, "d");
    lookup(parent, "f");
    let request = Unlink { parent, name: b"f"[..].into(), ..Unlink::default() };
    reply_to(brick, &Call { caller: &user, client: &client }, Request::Unlink(request), &[])
}

fn contents(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("a directory");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    paths.iter().map(|path| fs::read_to_string(path).expect("a file")).collect()
}

#[test]
fn every_version_is_kept_but_none_of_a_refused_unlink() {
    if !is_root("every_version_is_kept_but_none_of_a_refused_unlink") {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let brick = open(&directory);
    fs::create_dir(directory.path().join("d")).expect("a directory");
    assert_eq!(create_and_remove(&brick, "one", 0), Ok(()));
    assert_eq!(create_and_remove(&brick, "two", 0), Ok(()));
    for (mode, errno) in [(0o755, Errno::ACCESS), (0o1777, Errno::PERM)] {
        fs::set_permissions(directory.path().join("d"), fs::Permissions::from_mode(mode)).expect("a mode");
        assert_eq!(create_and_remove(&brick, "three", 1000), Err(errno));
    }
    assert_eq!(contents(&directory.path().join(".trashcan/d")), ["one", "two"]);
}

#[test]
fn a_symbolic_link_in_the_trash_is_not_followed() {
    if !is_root("a_symbolic_link_in_the_trash_is_not_followed") {
        return;
    }
    let [directory, outside] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let brick = open(&directory);
    fs::create_dir(directory.path().join("d")).expect("a directory");
    symlink(outside.path(), directory.path().join(".trashcan/d")).expect("a link");
    assert_eq!(create_and_remove(&brick, "one", 0), Ok(()));
    assert!(contents(outside.path()).is_empty());
}

#[test]
fn an_excluded_path_matches_whole_names() {
    let policy = TrashPolicy { excluded: vec!["a/b".into(), "/c/".into()], ..TrashPolicy::default() };
    let covered =
        ["/", "/a/", "/a/bb/", "/a/b/", "/c/d/", "/.trashcan/x/"].map(|path| policy.covers(path.as_bytes()));
    assert_eq!(covered, [true, true, true, false, false, false]);
}

#[test]
fn a_link_file_is_kept_only_as_a_copy_of_its_data() {
    if !is_root("a_link_file_is_kept_only_as_a_copy_of_its_data") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let brick = open(&directory);
    let path = directory.path().join("d/f");
    fs::create_dir(directory.path().join("d")).unwrap();
    for content in ["", "moved"] {
        let file = fs::File::create(&path).unwrap();
        file.set_permissions(fs::Permissions::from_mode(0o1000)).unwrap();
        rustix::fs::fsetxattr(
            &file,
            gluster_format::brick::LINK_TO,
            b"other",
            rustix::fs::XattrFlags::empty(),
        )
        .unwrap();
        create_and_remove(&brick, content, 0).unwrap();
        file.set_len(0).unwrap();
    }
    assert_eq!(contents(&directory.path().join(".trashcan/d")), ["moved"]);
}
