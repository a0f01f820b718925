//! Tests that no name, gfid or xattr lets a client reach outside the brick or into `.glusterfs`.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::PathBuf;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    ANONYMOUS_FD, Create, GetXattr, Link, Lookup, MkDir, MkNod, Open, OpenDir, Read, RemoveXattr, Rename,
    Reply, Request, RmDir, SetAttr, SetXattr, SymLink, Truncate, Unlink, Values, XattrOp,
};
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::{O_CREAT, O_RDWR};
use gluster_format::program;
use gluster_format::xdr::{Reader, Xdr};
use gluster_format::{Gfid, ROOT, brick};
use rustix::fs::XattrFlags;
use rustix::io::Errno;

use super::{TcpStream, TestBrick};
use gluster_rpc::client;

/// Gfids for the inodes that the tests create.
const FILE: Gfid = [1; 16];
const OTHER: Gfid = [2; 16];
const LINK: Gfid = [3; 16];

fn answer(stream: &mut TcpStream, request: &Request<'_>) -> Vec<u8> {
    let (number, version) = program::FOP;
    let mut bytes = Vec::new();
    request.write(&mut bytes);
    client::call(stream, 3, (number, version, request.procedure() as u32), &bytes).expect("an answer")
}

/// Sends a request and returns the errno of its reply.
fn ask(stream: &mut TcpStream, request: &Request<'_>) -> Result<(), Errno> {
    let answer = answer(stream, request);
    let mut from = Reader::new(&answer);
    let result = i32::read(&mut from).expect("a result");
    let errno = i32::read(&mut from).expect("an error");
    if result < 0 { Err(Errno::from_raw_os_error(errno)) } else { Ok(()) }
}

/// Returns the xdata (`gfid-req`) with which a client tells the brick the gfid of an inode to create.
fn new(gfid: Gfid) -> Dict<'static> {
    Dict::from_iter([(&b"gfid-req"[..], Value::Gfid(gfid))])
}

fn create(parent: Gfid, name: &[u8], gfid: Gfid) -> Request<'_> {
    let flags = O_CREAT | O_RDWR;
    let mode = 0o100_644;
    Request::Create(Create { parent, flags, mode, name: name.into(), xdata: new(gfid), ..Create::default() })
}

/// Creates a brick with one file, and a sibling directory that clients must not reach.
fn brick_with_outside(test: &str) -> Option<(TestBrick, TcpStream, PathBuf)> {
    let test_brick = TestBrick::new(test)?;
    let outside = test_brick.directory.path().join("outside");
    fs::create_dir(&outside).expect("a directory beside the brick");
    fs::write(outside.join("secret"), "secret").expect("a file in it");
    let mut client = test_brick.client();
    assert_eq!(ask(&mut client, &create(ROOT, b"file", FILE)), Ok(()));
    Some((test_brick, client, outside))
}

fn assert_untouched(outside: &std::path::Path) {
    let names: Vec<_> =
        fs::read_dir(outside).expect("the path exists").map(|e| e.expect("read").file_name()).collect();
    assert_eq!(names, ["secret"]);
    let secret = fs::metadata(outside.join("secret")).expect("the path exists");
    assert_eq!((secret.uid(), secret.mode() & 0o777, secret.len()), (0, 0o644, 6));
}

#[test]
fn names_lead_nowhere_else() {
    let Some((test_brick, mut client, outside)) = brick_with_outside("names_lead_nowhere_else") else {
        return;
    };
    let names: [&[u8]; 9] = [
        b"..",
        b".",
        b"../outside",
        b"../outside/secret",
        b"a/b",
        b"/etc/passwd",
        b"a\0b",
        b"file/",
        b".glusterfs",
    ];
    for name in names {
        let bytes = || name.into();
        let xdata = || new(OTHER);
        let requests = [
            Request::Lookup(Lookup { parent: ROOT, name: bytes(), ..Lookup::default() }),
            create(ROOT, name, OTHER),
            Request::MkNod(MkNod {
                parent: ROOT,
                mode: 0o100_644,
                name: bytes(),
                xdata: xdata(),
                ..MkNod::default()
            }),
            Request::MkDir(MkDir {
                parent: ROOT,
                mode: 0o755,
                name: bytes(),
                xdata: xdata(),
                ..MkDir::default()
            }),
            Request::SymLink(SymLink {
                parent: ROOT,
                name: bytes(),
                target: (&b"x"[..]).into(),
                xdata: xdata(),
                ..SymLink::default()
            }),
            Request::Link(Link { gfid: FILE, new_parent: ROOT, new_name: bytes(), ..Link::default() }),
            Request::Unlink(Unlink { parent: ROOT, name: bytes(), ..Unlink::default() }),
            Request::RmDir(RmDir { parent: ROOT, name: bytes(), ..RmDir::default() }),
            Request::RmDir(RmDir { parent: ROOT, name: bytes(), flags: 1, ..RmDir::default() }),
            Request::Rename(Rename {
                old_parent: ROOT,
                new_parent: ROOT,
                old_name: bytes(),
                new_name: (&b"found"[..]).into(),
                ..Rename::default()
            }),
            Request::Rename(Rename {
                old_parent: ROOT,
                new_parent: ROOT,
                old_name: (&b"file"[..]).into(),
                new_name: bytes(),
                ..Rename::default()
            }),
        ];
        for request in requests {
            // A lookup of `.` returns the directory itself.
            let is_itself = name == b"." && matches!(request, Request::Lookup(_));
            assert_eq!(ask(&mut client, &request).is_ok(), is_itself, "{request:?}");
        }
    }
    assert_untouched(&outside);
    let mut names: Vec<_> =
        fs::read_dir(&test_brick.name).expect("read").map(|e| e.expect("read").file_name()).collect();
    names.sort();
    assert_eq!(names, [".glusterfs", "file"]);
}

#[test]
fn links_of_clients_are_no_way_out() {
    let Some((test_brick, mut client, outside)) = brick_with_outside("links_of_clients_are_no_way_out")
    else {
        return;
    };
    let root_handle = "../../00/00/00000000-0000-0000-0000-000000000001";
    let secret = outside.join("secret");
    let targets = [
        // These targets look like directory handles.
        format!("{root_handle}/.."),
        format!("{root_handle}/.glusterfs"),
        format!("{root_handle}/../outside"),
        outside.display().to_string(),
        secret.display().to_string(),
        "../outside/secret".into(),
    ];
    for (number, target) in targets.iter().enumerate() {
        let gfid = [0x30 + number as u8; 16];
        let name = format!("link{number}");
        let name = name.as_bytes().into();
        let target = target.as_bytes().into();
        let link = SymLink { parent: ROOT, name, target, xdata: new(gfid), ..SymLink::default() };
        assert_eq!(ask(&mut client, &Request::SymLink(link)), Ok(()));
        let name = || (&b"secret"[..]).into();
        let attributes = Iatt { uid: 7, mode: 0o100_777, ..Iatt::default() };
        for request in [
            Request::OpenDir(OpenDir { gfid, ..OpenDir::default() }),
            Request::Open(Open { gfid, ..Open::default() }),
            Request::Read(Read { gfid, fd: ANONYMOUS_FD, size: 9, ..Read::default() }),
            Request::Truncate(Truncate { gfid, ..Truncate::default() }),
            Request::Lookup(Lookup { parent: gfid, name: name(), ..Lookup::default() }),
            Request::Unlink(Unlink { parent: gfid, name: name(), ..Unlink::default() }),
            create(gfid, b"new", OTHER),
        ] {
            assert!(
                ask(&mut client, &request).is_err(),
                "{request:?} through {target:?}",
                target = targets[number]
            );
        }
        // Changing the owner of the link itself is allowed.
        let _ =
            ask(&mut client, &Request::SetAttr(SetAttr { gfid, attributes, valid: 3, ..SetAttr::default() }));
    }
    assert_untouched(&outside);
    drop(test_brick);
}

/// Symbolic links planted directly on the disk, in place of handles or directories, must not be followed
/// either.
#[test]
fn handles_that_were_swapped_are_not_followed() {
    let Some((test_brick, mut client, outside)) =
        brick_with_outside("handles_that_were_swapped_are_not_followed")
    else {
        return;
    };
    let root = PathBuf::from(&test_brick.name);
    let put = |gfid: Gfid, target: &[u8]| {
        let handle = root.join(brick::handle(&gfid));
        fs::create_dir_all(handle.parent().expect("a handle has a parent")).expect("the fan-out directories");
        let target = std::str::from_utf8(target).expect("text");
        symlink(target, handle).expect("a handle");
    };
    symlink(&outside, root.join("folder")).expect("a symbolic link in place of a directory");
    put(OTHER, &brick::directory_target(&ROOT, b"folder"));
    put(LINK, outside.join("secret").display().to_string().as_bytes());
    for gfid in [OTHER, LINK] {
        for request in [
            Request::OpenDir(OpenDir { gfid, ..OpenDir::default() }),
            Request::Read(Read { gfid, fd: ANONYMOUS_FD, size: 9, ..Read::default() }),
            Request::Truncate(Truncate { gfid, ..Truncate::default() }),
            Request::Lookup(Lookup { parent: gfid, name: (&b"secret"[..]).into(), ..Lookup::default() }),
            create(gfid, b"new", [4; 16]),
        ] {
            assert!(ask(&mut client, &request).is_err(), "{request:?}");
        }
    }
    assert_untouched(&outside);
}

/// The brick must refuse to open devices and FIFOs: a device would be the server's own, and opening a FIFO
/// would block the thread.
#[test]
fn devices_and_pipes_are_not_opened_here() {
    let Some((_test_brick, mut client, _)) = brick_with_outside("devices_and_pipes_are_not_opened_here")
    else {
        return;
    };
    for (number, (mode, dev)) in [(0o020_666, 0x103), (0o010_666, 0), (0o140_666, 0)].into_iter().enumerate()
    {
        let gfid = [0x40 + number as u8; 16];
        let name = format!("node{number}");
        let node =
            MkNod { parent: ROOT, dev, mode, umask: 0, name: name.as_bytes().into(), xdata: new(gfid) };
        assert_eq!(ask(&mut client, &Request::MkNod(node)), Ok(()));
        let open = Request::Open(Open { gfid, flags: O_RDWR, ..Open::default() });
        let read = Request::Read(Read { gfid, fd: ANONYMOUS_FD, size: 9, ..Read::default() });
        assert_eq!([ask(&mut client, &open), ask(&mut client, &read)], [Err(Errno::INVAL); 2]);
    }
}

#[test]
fn identity_xattrs_cannot_be_changed() {
    let Some((test_brick, mut client, _)) = brick_with_outside("identity_xattrs_cannot_be_changed") else {
        return;
    };
    let path = PathBuf::from(&test_brick.name).join("file");
    let attributes = || {
        let value = |name: &str| {
            let mut value = [0; 64];
            rustix::fs::getxattr(&path, name, &mut value).map(|length| value[..length].to_vec())
        };
        let (names, expected) = brick::gfid2path(&ROOT, b"file");
        assert_eq!(value(&names), Ok(expected));
        (value(brick::GFID), value(brick::VOLUME_ID))
    };
    let before = (Ok(FILE.to_vec()), Err(Errno::NODATA));
    assert_eq!(attributes(), before);
    let gfid = FILE;
    let own_name = brick::gfid2path(&ROOT, b"file").0;
    for key in [brick::GFID, brick::VOLUME_ID, own_name.as_str()] {
        let values = || Dict::from_iter([(key.as_bytes(), Value::Binary(OTHER.to_vec().into()))]);
        let _ =
            ask(&mut client, &Request::SetXattr(SetXattr { gfid, values: values(), ..SetXattr::default() }));
        let add = |flags| Request::XattrOp(XattrOp { gfid, flags, values: values(), xdata: Dict::ABSENT });
        let remove =
            Request::RemoveXattr(RemoveXattr { gfid, name: key.as_bytes().into(), xdata: Dict::ABSENT });
        for request in [add(0), add(1), add(4), remove] {
            assert_eq!(ask(&mut client, &request), Err(Errno::PERM), "{request:?}");
        }
        let name = key.as_bytes().into();
        let get = Request::GetXattr(GetXattr { gfid, name, ..GetXattr::default() });
        assert_eq!(ask(&mut client, &get), Err(Errno::NODATA), "{key}");
    }
    assert_eq!(attributes(), before);
    // The identity xattrs cannot be set at creation either.
    let mut xdata = new(OTHER);
    for key in [brick::GFID, brick::VOLUME_ID, "trusted.gfid2path.0123456789abcdef"] {
        xdata.push(key.as_bytes(), Value::Binary(LINK.to_vec().into()));
    }
    let made = Create {
        parent: ROOT,
        flags: O_CREAT | O_RDWR,
        name: (&b"made"[..]).into(),
        xdata,
        ..Create::default()
    };
    assert_eq!(ask(&mut client, &Request::Create(made)), Ok(()));
    let mut names = [0; 1024];
    let length =
        rustix::fs::listxattr(PathBuf::from(&test_brick.name).join("made"), &mut names).expect("names");
    let (own, _) = brick::gfid2path(&ROOT, b"made");
    let found: Vec<&[u8]> =
        names[..length].split(|&byte| byte == 0).filter(|name| !name.is_empty()).collect();
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found.contains(&brick::GFID.as_bytes()) && found.contains(&own.as_bytes()), "{found:?}");
}

#[test]
fn keys_outside_the_known_spaces_reach_nothing() {
    let Some((test_brick, mut client, _)) = brick_with_outside("keys_outside_the_known_spaces_reach_nothing")
    else {
        return;
    };
    let gfid = FILE;
    for key in
        ["", "nothing", "a.b", "../x", "glusterfs.unknown", "trusted", "user.a\0b", "glusterfs.pathinfo"]
    {
        let values = Dict::from_iter([(key.as_bytes(), Value::text("x"))]);
        let set = Request::SetXattr(SetXattr { gfid, values: values.clone(), ..SetXattr::default() });
        let add = Request::XattrOp(XattrOp { gfid, values, ..XattrOp::default() });
        assert!(ask(&mut client, &set).is_err(), "{key:?}");
        assert!(ask(&mut client, &add).is_err(), "{key:?}");
    }
    // Reported paths are paths within the volume.
    let read_text = |client: &mut TcpStream, gfid, name: &str| {
        let name = name.as_bytes().into();
        let answer = answer(client, &Request::GetXattr(GetXattr { gfid, name, ..GetXattr::default() }));
        let reply = Reply::<Values<'_>>::read(&mut Reader::new(&answer)).expect("a reply");
        reply
            .body
            .values
            .pairs
            .first()
            .map(|(_, value)| String::from_utf8_lossy(value.as_text().unwrap_or_default()).into_owned())
    };
    assert_eq!(read_text(&mut client, FILE, "glusterfs.gfidtopath").as_deref(), Some("/file"));
    assert_eq!(read_text(&mut client, LINK, "glusterfs.gfidtopath"), None);
    let pathinfo = read_text(&mut client, FILE, "glusterfs.pathinfo").expect("a pathinfo value");
    assert!(pathinfo.ends_with(&format!("{}/file>", test_brick.name)), "{pathinfo}");
    // A forged gfid2path xattr does not make the brick access that path.
    let key = "trusted.gfid2path.0";
    let lie = format!("{}/../outside/secret", uuid::Uuid::from_bytes(ROOT));
    rustix::fs::setxattr(
        PathBuf::from(&test_brick.name).join("file"),
        key,
        lie.as_bytes(),
        XattrFlags::empty(),
    )
    .expect("an attribute");
    test_brick.assert_serves(&mut client);
    let read = Request::Read(Read { gfid, fd: ANONYMOUS_FD, size: 9, ..Read::default() });
    assert_eq!(ask(&mut client, &read), Ok(()));
}

#[test]
fn a_missing_gfid_gives_estale() {
    let Some((_test_brick, mut client, _)) = brick_with_outside("a_missing_gfid_gives_estale") else {
        return;
    };
    let gfid = OTHER;
    assert_eq!(ask(&mut client, &Request::Lookup(Lookup { gfid, ..Lookup::default() })), Err(Errno::NOENT));
    for request in [
        Request::Open(Open { gfid, ..Open::default() }),
        Request::OpenDir(OpenDir { gfid, ..OpenDir::default() }),
        Request::Truncate(Truncate { gfid, ..Truncate::default() }),
        Request::SetAttr(SetAttr { gfid, ..SetAttr::default() }),
        create(gfid, b"new", LINK),
    ] {
        assert_eq!(ask(&mut client, &request), Err(Errno::STALE), "{request:?}");
    }
}
