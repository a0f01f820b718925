//! Tests against volfiles, store files and xattrs that upstream GlusterFS wrote.

use std::path::Path;

use gluster_format::brick;
use gluster_format::iatt::Times;
use gluster_format::store::StoreFile;
use gluster_format::volfile;

fn files(is_wanted: impl Fn(&str) -> bool) -> Vec<(String, String)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/volfiles");
    let entries = std::fs::read_dir(directory).expect("tests/volfiles").map(|entry| entry.expect("readable"));
    let named = entries.map(|entry| {
        (
            entry.file_name().into_string().expect("ASCII"),
            std::fs::read_to_string(entry.path()).expect("text"),
        )
    });
    named.filter(|(name, _)| is_wanted(name)).collect()
}

#[test]
fn volfiles_round_trip() {
    let volfiles = files(|name| name.ends_with(".vol"));
    assert_eq!(volfiles.len(), 4);
    for (name, text) in volfiles {
        let volumes = volfile::parse(&text).expect("a volfile");
        let again: String = volumes.iter().map(ToString::to_string).collect();
        assert_eq!(again.trim_end(), text.trim_end(), "{name}");
    }
}

#[test]
fn store_files_round_trip() {
    let stores = files(|name| !name.ends_with(".vol"));
    assert!(stores.len() >= 5);
    for (name, text) in stores {
        assert_eq!(StoreFile::parse(&text).expect("a store file").to_string(), text, "{name}");
    }
}

#[test]
fn volfile_errors_give_the_location() {
    for (text, found) in [
        ("volume a\n type b\n", "the end of the file"),
        ("volume a\n type b\n color red\nend-volume", "`color` on line 3"),
        ("volumes a", "`volumes` on line 1"),
        ("volume a\n option b \"c\n", "on line 2"),
    ] {
        let error = volfile::parse(text).expect_err(text).to_string();
        assert!(error.contains(found), "{error}");
    }
}

fn gfid(hex: &str) -> [u8; 16] {
    u128::from_str_radix(hex, 16).expect("hexadecimal").to_be_bytes()
}

/// Checks the `gfid2path` xattrs and `.glusterfs` paths that Lockstep computes against those of files such as
/// `od/g1` on an upstream brick.
#[test]
fn attributes_are_those_of_a_real_brick() {
    let parent = gfid("1f71f380aba044df82bf70618d7451b6");
    for (name, key) in [("g1", "05b62d001dcd7eeb"), ("g10", "73639d245ae17385"), ("g3", "47db858c2ac5d552")] {
        let (found, value) = brick::gfid2path(&parent, name.as_bytes());
        assert_eq!(found, format!("trusted.gfid2path.{key}"));
        assert_eq!(value, format!("1f71f380-aba0-44df-82bf-70618d7451b6/{name}").into_bytes());
    }
    assert_eq!(brick::handle(&parent), ".glusterfs/1f/71/1f71f380-aba0-44df-82bf-70618d7451b6");
    assert_eq!(
        brick::directory_target(&gluster_format::ROOT, b"od"),
        b"../../00/00/00000000-0000-0000-0000-000000000001/od"
    );
    let times = Times {
        ctime: 0x6b02_a3eb,
        ctime_nsec: 0x28b5_a16a,
        mtime: 0x6b02_a3eb,
        mtime_nsec: 0x240f_7531,
        atime: 0x6b02_a3eb,
        atime_nsec: 0x23ca_7e10,
    };
    let hex = "010000000000000000000000006b02a3eb0000000028b5a16a000000006b02a3eb00000000240f7531\
               000000006b02a3eb0000000023ca7e10";
    let bytes: Vec<u8> =
        (0..57).map(|i| u8::from_str_radix(&hex[2 * i..2 * i + 2], 16).expect("hex")).collect();
    assert_eq!(brick::encode_mdata(&times), bytes);
    assert_eq!(brick::decode_mdata(&bytes), Ok(times));
    assert!(brick::decode_mdata(&bytes[1..]).is_err());
}
