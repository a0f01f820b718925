use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fastrand::Rng;
use gluster_format::fop::{
    ANONYMOUS_FD, Link, MkDir, MkNod, Rename, Request, RmDir, SetAttr, SymLink, Truncate, Unlink, Write,
};
use gluster_format::iatt::Iatt;
use gluster_format::{Gfid, ROOT, brick};
use uuid::Uuid;

use super::SnapshotError;
use crate::disk::Local;
use crate::test_brick::{File, TestBrick, gfid_xdata};
use crate::{Policy, TICK, TrashPolicy};

const ID: Uuid = Uuid::from_u128(1);
const LIMIT: Duration = Duration::from_secs(1);

fn write(gfid: Gfid, offset: u64) -> Request<'static> {
    Request::Write(Write { gfid, fd: ANONYMOUS_FD, offset, size: 4, ..Write::default() })
}

/// Everything that a client could see, and the handles.
fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut all = BTreeMap::new();
    let mut waiting = vec![root.to_owned()];
    while let Some(path) = waiting.pop() {
        let found = path.symlink_metadata().unwrap();
        let name = path.strip_prefix(root).unwrap().to_owned();
        let is_internal = name.starts_with(brick::INTERNAL_DIR);
        if found.is_dir() {
            waiting.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        let is_handle = name.iter().nth(1).is_some_and(|part| part.len() == 2) && !found.is_dir();
        if is_internal && !is_handle {
            continue;
        }
        let mut list = [0; 4096];
        let length = rustix::fs::llistxattr(&path, &mut list).unwrap();
        let mut gfid = [0; 16];
        let _ = rustix::fs::getxattr(&path, brick::GFID, &mut gfid);
        if is_internal && length == 0 && name != Path::new(&brick::handle(&gfid)) {
            // A forced removal can leave a directory's handle behind, and another directory can get its name.
            continue;
        }
        let value = |key: &[u8]| {
            let mut value = [0; 512];
            let length = rustix::fs::lgetxattr(&path, key, &mut value).unwrap();
            (key.escape_ascii().to_string(), value[..length].to_vec())
        };
        let xattrs: BTreeMap<_, _> =
            list[..length].split(|it| *it == 0).filter(|it| !it.is_empty()).map(value).collect();
        let content = (found.is_file().then(|| fs::read(&path).unwrap()), fs::read_link(&path).ok());
        // The trash does not announce that it touches its directories.
        let has_time = !(is_internal || found.is_dir() && name.starts_with(".trashcan"));
        let time = has_time.then(|| found.modified().unwrap());
        let links = (!found.is_dir()).then(|| found.nlink());
        all.insert(
            name,
            format!("{:o} {} {links:?} {time:?} {content:?} {xattrs:?}", found.mode(), found.uid()),
        );
    }
    all
}

/// Sends random requests, many of which fail.
struct Changer {
    rng: Rng,
    directories: Vec<Gfid>,
    files: Vec<Gfid>,
}

impl Changer {
    fn change(&mut self, brick: &TestBrick) {
        let rng = &mut self.rng;
        let [parent, other] = [(); 2].map(|()| *rng.choice(&self.directories).unwrap());
        let [name, new_name] = [(); 2].map(|()| vec![rng.u8(b'a'..b'g')].into());
        let gfid = *rng.choice(&self.files).unwrap();
        let new = rng.u128(100..).to_be_bytes();
        let xdata = gfid_xdata(&new);
        let request = match rng.u8(..14) {
            0 | 1 => Request::MkDir(MkDir { parent, name, mode: 0o755, xdata, ..MkDir::default() }),
            2..5 => Request::MkNod(MkNod { parent, name, mode: 0o100_644, xdata, ..MkNod::default() }),
            5 => Request::SymLink(SymLink { parent, name, target: new_name, xdata, ..SymLink::default() }),
            6 => Request::Link(Link { gfid, new_parent: parent, new_name, ..Link::default() }),
            7 => Request::Unlink(Unlink { parent, name, ..Unlink::default() }),
            8 => Request::RmDir(RmDir { parent, name, flags: rng.u8(..2).into(), ..RmDir::default() }),
            9 | 10 => Request::Rename(Rename {
                old_parent: parent,
                old_name: name,
                new_parent: other,
                new_name,
                ..Rename::default()
            }),
            11 => write(gfid, rng.u64(..64)),
            12 => Request::Truncate(Truncate { gfid, offset: rng.u64(..8), ..Truncate::default() }),
            _ => Request::SetAttr(SetAttr {
                gfid: if rng.bool() { gfid } else { parent },
                attributes: Iatt { uid: rng.u32(..9), ..Iatt::default() },
                valid: crate::request::UID,
                ..SetAttr::default()
            }),
        };
        match (brick.call(&request), request) {
            (Ok(_), Request::MkDir(_)) => self.directories.push(new),
            (Ok(_), Request::MkNod(_) | Request::SymLink(_)) => self.files.push(new),
            _ => {}
        }
    }
}

#[test]
fn a_copy_has_the_state_of_its_moment_whatever_changes_meanwhile() {
    for seed in 0..40 {
        let policy = Policy { trash: (seed % 4 == 0).then(TrashPolicy::default), ..Policy::default() };
        let Some(brick) = TestBrick::new("a_copy_has_the_state_of_its_moment", policy) else { return };
        let mut changer =
            Changer { rng: Rng::with_seed(seed), directories: vec![ROOT], files: vec![[9; 16]] };
        (0..200).for_each(|_| changer.change(&brick));
        brick.clear_landfill().unwrap();
        fs::create_dir(brick.path_of("foreign")).unwrap();
        fs::write(brick.path_of("foreign/file"), "no gfid").unwrap();
        let target = tempfile::tempdir().unwrap();
        let before = describe(&brick.path_of(""));
        brick.hold_changes(ID, LIMIT).unwrap();
        brick.begin_capture(ID, Local::root(target.path()).unwrap()).unwrap();
        assert_eq!(brick.release_changes(ID), (Ok(()), Vec::new()));
        brick.copy_capture(&mut || {
            (0..seed % 10).for_each(|_| changer.change(&brick));
            brick.clear_landfill().unwrap();
            ControlFlow::Continue(())
        });
        assert_eq!(brick.capture_outcome(ID), Some(Ok(())), "seed {seed}");
        let after = describe(target.path());
        for path in before.keys().chain(after.keys()) {
            assert_eq!(before.get(path), after.get(path), "seed {seed}: {}", path.display());
        }
        assert_eq!(describe(&brick.path_of("")) == before, seed % 10 == 0, "seed {seed}");
    }
}

#[test]
fn changes_wait_until_they_are_passed_or_released() {
    let Some(brick) = TestBrick::new("changes_wait", Policy::default()) else { return };
    let File { gfid, .. } = brick.create("file");
    brick.hold_changes(ID, LIMIT).unwrap();
    assert_eq!(brick.hold_changes(Uuid::nil(), LIMIT), Err(SnapshotError::Busy));
    assert_eq!(
        [brick.send(&write(gfid, 0), b"one ").reply, brick.send(&write(gfid, 4), b"two ").reply],
        [None, None]
    );
    let keys = brick.pass_changes(ID, Vec::new()).0.unwrap();
    assert_eq!((keys.len(), brick.content("file").len()), (2, 0));
    let (waiting, replies) = brick.pass_changes(ID, keys[..1].to_vec());
    assert_eq!(
        (waiting, replies.len(), &brick.content("file")[..]),
        (Ok(keys[1..].to_vec()), 1, &b"one "[..])
    );
    let (outcome, replies) = brick.release_changes(ID);
    assert_eq!((outcome, replies.len(), &brick.content("file")[..]), (Ok(()), 1, &b"one two "[..]));
}

#[test]
fn a_forgotten_hold_ends_and_fails_the_snapshot() {
    let Some(brick) = TestBrick::new("a_forgotten_hold_ends", Policy::default()) else { return };
    let File { gfid, .. } = brick.create("file");
    brick.hold_changes(ID, LIMIT).unwrap();
    assert_eq!(brick.send(&write(gfid, 0), b"late").reply, None);
    assert_eq!((1..100).find(|_| !brick.retry_locked_io().is_empty()).map(|ticks| TICK * ticks), Some(LIMIT));
    assert_eq!(brick.content("file"), b"late");
    assert_eq!(brick.release_changes(ID).0, Err(SnapshotError::NotHeld));
}
