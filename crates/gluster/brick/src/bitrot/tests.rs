use std::cell::Cell;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use gluster_format::ROOT;
use gluster_format::bitrot::{self, Signature};
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{ANONYMOUS_FD, FTruncate, GetXattr, Lookup, Read, Request, SetXattr, Unlink};
use rustix::io::{Errno, Result};
use sha2::{Digest, Sha256};

use super::block_sums::BLOCK_BYTES;
use crate::policy::{BitrotPolicy, Policy};
use crate::test_brick::{File, TestBrick};

const DELAY: Duration = Duration::from_secs(120);
const NOW: Duration = Duration::from_secs(1_800_000_000);

fn on() -> Policy {
    Policy { bitrot: Some(BitrotPolicy::default()), ..Policy::default() }
}

fn go_on(_: usize) -> ControlFlow<()> {
    ControlFlow::Continue(())
}

fn sign(brick: &TestBrick) {
    for now in [NOW, NOW + DELAY] {
        brick.sign_files(now, &mut go_on).unwrap();
    }
}

fn scrub(brick: &TestBrick) -> Vec<String> {
    brick.begin_scrub(NOW);
    brick.scrub(&|| NOW, &mut go_on).unwrap();
    brick.scrub_report(9).unwrap().damaged.into_iter().map(|(_, path)| path.unwrap()).collect()
}

fn closed(brick: &TestBrick, name: &str, bytes: &[u8]) -> File {
    let file = brick.create(name);
    brick.write(file, bytes).unwrap();
    brick.release(file).unwrap();
    File { fd: ANONYMOUS_FD, ..file }
}

fn on_disk(brick: &TestBrick, name: &str) -> std::fs::File {
    std::fs::File::options().write(true).open(brick.path_of(name)).unwrap()
}

fn signature(brick: &TestBrick, name: &str) -> Option<Signature> {
    let mut value = [0; 64];
    let length = rustix::fs::getxattr(brick.path_of(name), bitrot::SIGNATURE, &mut value).ok()?;
    Signature::decode(&value[..length])
}

fn read(brick: &TestBrick, File { gfid, fd }: File, offset: usize, size: usize) -> Result<i32> {
    brick.call(&Request::Read(Read { gfid, fd, offset: offset as u64, size: size as u32, ..Read::default() }))
}

fn lookup(brick: &TestBrick, name: &str) -> Result<i32> {
    brick.call(&Request::Lookup(Lookup { parent: ROOT, name: name.as_bytes().into(), ..Lookup::default() }))
}

fn verify(brick: &TestBrick, file: File) -> Result<i32> {
    brick.caller.set((-4, b""));
    let name = bitrot::VERIFY.as_bytes().into();
    brick.call(&Request::GetXattr(GetXattr { gfid: file.gfid, name, ..GetXattr::default() }))
}

const CHANGELOG: &str = "trusted.afr.v-client-0";

fn discard(brick: &TestBrick, File { gfid, fd }: File) -> Result<i32> {
    let xdata = Dict::from_iter([(bitrot::DISCARD.as_bytes(), Value::text(CHANGELOG))]);
    brick.call(&Request::FTruncate(FTruncate { gfid, fd, offset: 0, xdata }))
}

#[test]
fn a_file_is_signed_once_it_is_closed_and_quiet() {
    let Some(brick) = TestBrick::new("signing", on()) else { return };
    let file = brick.create("f");
    brick.write(file, b"contents").unwrap();
    sign(&brick);
    assert_eq!(signature(&brick, "f"), None);
    brick.release(file).unwrap();
    for now in [NOW, NOW + DELAY / 2] {
        brick.sign_files(now, &mut go_on).unwrap();
    }
    assert_eq!(signature(&brick, "f"), None);
    brick.sign_files(NOW + DELAY, &mut go_on).unwrap();
    assert_eq!(signature(&brick, "f").unwrap().digest, Sha256::digest(b"contents")[..]);
}

#[test]
fn a_change_during_signing_or_scrubbing_is_no_damage() {
    let Some(brick) = TestBrick::new("races", on()) else { return };
    let file = closed(&brick, "f", &vec![1; 3 << 20]);
    let value = Cell::new(1);
    let mut write = |bytes: usize| {
        if bytes > 0 {
            value.set(value.get() + 1);
            brick.write(file, &vec![value.get(); 3 << 20]).unwrap();
        }
        ControlFlow::Continue(())
    };
    for now in [NOW, NOW + DELAY] {
        brick.sign_files(now, &mut write).unwrap();
    }
    assert_eq!((signature(&brick, "f"), value.get()), (None, 2));
    sign(&brick);
    brick.begin_scrub(NOW);
    brick.scrub(&|| NOW, &mut write).unwrap();
    let report = brick.scrub_report(9).unwrap();
    assert_eq!((report.damaged_count, report.skipped_files), (0, 1));
}

#[test]
fn no_read_returns_damage_even_before_a_scrub() {
    let Some(brick) = TestBrick::new("reads", on()) else { return };
    let mut random = fastrand::Rng::with_seed(71);
    let sizes =
        [1, 100, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 16 * BLOCK_BYTES, 17 * BLOCK_BYTES + 5];
    for (size, harm) in sizes.into_iter().flat_map(|size| (0..3).map(move |harm| (size, harm))) {
        let name = format!("{size}-{harm}");
        let file = closed(&brick, &name, &vec![7; size]);
        sign(&brick);
        let at = random.usize(..size);
        assert_eq!(read(&brick, file, at, 4096), Ok((size - at).min(4096) as i32), "{name}");
        assert_eq!(read(&brick, file, size + BLOCK_BYTES, 1), Ok(0), "{name}");
        let at = if harm == 2 { size } else { at };
        match harm {
            1 => on_disk(&brick, &name).set_len(at as u64).unwrap(),
            _ => on_disk(&brick, &name).write_all_at(&[8], at as u64).unwrap(),
        }
        assert_eq!(read(&brick, file, at, 1), Err(Errno::IO), "{name}");
        assert_eq!(lookup(&brick, &name), Err(Errno::IO), "{name}");
    }
}

#[test]
fn a_large_file_is_verified_in_the_background() {
    let Some(brick) = TestBrick::new("large", on()) else { return };
    let file = closed(&brick, "f", &vec![7; 5 << 20]);
    sign(&brick);
    assert_eq!(verify(&brick, file), Err(Errno::INPROGRESS));
    brick.verify_files(&|| NOW, &mut go_on);
    assert_eq!(verify(&brick, file), Ok(1));
    on_disk(&brick, "f").write_all_at(&[8], 4 << 20).unwrap();
    assert_eq!([read(&brick, file, 0, 9), read(&brick, file, 4 << 20, 9)], [Ok(9), Err(Errno::IO)]);
    brick.verify_files(&|| NOW, &mut go_on);
    assert_eq!([read(&brick, file, 0, 9), verify(&brick, file)], [Err(Errno::IO); 2]);
    discard(&brick, file).unwrap();
    brick.write(file, &vec![7; 5 << 20]).unwrap();
    sign(&brick);
    assert_eq!(verify(&brick, file), Err(Errno::INPROGRESS));
}

#[test]
fn a_snapshot_has_the_sums_of_its_files() {
    let Some(brick) = TestBrick::new("sums", on()) else { return };
    let file = closed(&brick, "f", &vec![7; 2 * BLOCK_BYTES]);
    let id = uuid::Uuid::nil();
    sign(&brick);
    let target = tempfile::tempdir_in(brick.path_of("..")).unwrap();
    let copy = crate::disk::Local::root(target.path()).unwrap();
    brick.hold_changes(id, DELAY).and_then(|()| brick.begin_capture(id, copy.clone())).unwrap();
    brick.copy_capture(&mut || go_on(0));
    let digest = signature(&brick, "f").unwrap().digest;
    let check =
        |byte| super::block_sums::check(&copy, &file.gfid, &digest, 1, &vec![byte; BLOCK_BYTES], true);
    assert_eq!([check(7), check(8)], [Some(true), Some(false)]);
}

#[test]
fn a_damaged_copy_stays_as_it_is_until_a_healer_discards_it() {
    let Some(brick) = TestBrick::new("quarantine", on()) else { return };
    let [file, other] = ["f", "other"].map(|name| closed(&brick, name, b"contents"));
    sign(&brick);
    on_disk(&brick, "f").write_all_at(b"C", 0).unwrap();
    assert_eq!(scrub(&brick), ["/f"]);
    let refused =
        [brick.write(file, b"x"), brick.truncate(file), read(&brick, file, 0, 9), lookup(&brick, "f")];
    assert_eq!(refused, [Err(Errno::IO); 4]);
    brick.client.set_knows_damage();
    assert_eq!([lookup(&brick, "f"), discard(&brick, file)], [Ok(0), Err(Errno::PERM)]);
    assert_eq!(brick.content("f"), b"Contents");
    brick.caller.set((-4, b""));
    assert_eq!([discard(&brick, other), discard(&brick, file)], [Err(Errno::AGAIN), Ok(0)]);
    assert_eq!((brick.content("other").len(), brick.write(file, b"healed")), (8, Ok(6)));
    sign(&brick);
    assert!(scrub(&brick).is_empty());
    assert_eq!(brick.scrub_report(0).unwrap().scrubbed_files, 2);
}

#[test]
fn an_emptied_replica_serves_nothing_while_it_is_blamed() {
    let Some(brick) = TestBrick::new("refill", on()) else { return };
    let file = closed(&brick, "f", b"contents");
    let blame = |count: u8| {
        let counters = [0, 0, 0, count, 0, 0, 0, 0, 0, 0, 0, 0];
        rustix::fs::setxattr(brick.path_of("f"), CHANGELOG, &counters, rustix::fs::XattrFlags::empty())
            .unwrap();
    };
    sign(&brick);
    on_disk(&brick, "f").write_all_at(b"C", 0).unwrap();
    assert_eq!(scrub(&brick), ["/f"]);
    blame(1);
    brick.caller.set((-6, b""));
    discard(&brick, file).and_then(|_| brick.write(file, b"cont")).unwrap();
    brick.caller.set((1, b""));
    assert_eq!(read(&brick, file, 0, 9), Err(Errno::IO));
    blame(0);
    assert_eq!(read(&brick, file, 0, 9), Ok(4));
}

#[test]
fn a_write_does_not_cover_up_damage() {
    let Some(brick) = TestBrick::new("cover-up", on()) else { return };
    let [written, emptied] = ["written", "emptied"].map(|name| closed(&brick, name, b"contents"));
    sign(&brick);
    ["written", "emptied"].iter().for_each(|name| on_disk(&brick, name).write_all_at(b"S", 7).unwrap());
    assert_eq!([brick.write(written, b"C"), brick.truncate(emptied)], [Err(Errno::IO), Ok(0)]);
}

#[test]
fn removing_a_damaged_file_leaves_nothing() {
    let Some(brick) = TestBrick::new("removal", on()) else { return };
    let file = closed(&brick, "f", &vec![7; 2 * BLOCK_BYTES]);
    sign(&brick);
    on_disk(&brick, "f").write_all_at(b"x", 0).unwrap();
    assert_eq!(scrub(&brick), ["/f"]);
    let sums = format!(".glusterfs/lockstep-sums/{:02x}", file.gfid[0]);
    let count = |path: &str| std::fs::read_dir(brick.path_of(path)).unwrap().count();
    assert_eq!([count(bitrot::QUARANTINE), count(&sums)], [2, 1]);
    brick
        .call(&Request::Unlink(Unlink { parent: ROOT, name: b"f"[..].into(), ..Unlink::default() }))
        .unwrap();
    assert_eq!([count(bitrot::QUARANTINE), count(&sums)], [1, 0]);
}

#[test]
fn changes_while_detection_is_off_are_no_damage() {
    let Some(mut brick) = TestBrick::new("gap", on()) else { return };
    let file = closed(&brick, "f", b"contents");
    for round in 0..4_u8 {
        sign(&brick);
        brick.set_policy(Policy::default()).unwrap();
        brick.write(file, &[round]).unwrap();
        if round % 2 == 0 {
            brick.set_policy(on()).unwrap()
        } else {
            brick = brick.reopen(on())
        }
        assert_eq!((read(&brick, file, 0, 9), scrub(&brick)), (Ok(8), vec![]));
    }
    sign(&brick);
    on_disk(&brick, "f").write_all_at(b"x", 3).unwrap();
    assert_eq!(scrub(&brick.reopen(on())), ["/f"]);
}

#[test]
fn a_restart_loses_neither_unsigned_files_nor_a_scrub() {
    let Some(brick) = TestBrick::new("restart", on()) else { return };
    (0..40).for_each(|number| _ = closed(&brick, &number.to_string(), b"0123456789"));
    let brick = brick.reopen(on());
    sign(&brick);
    brick.begin_scrub(NOW);
    let mut bytes = 0;
    let mut stop = |more: usize| {
        bytes += more;
        if bytes > 150 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    brick.scrub(&|| NOW, &mut stop).unwrap();
    let brick = brick.reopen(on());
    assert!(!brick.begin_scrub(NOW));
    brick.scrub(&|| NOW + DELAY, &mut go_on).unwrap();
    let report = brick.scrub_report(0).unwrap();
    assert_eq!((report.is_running, report.scrubbed_files, report.duration_s), (false, 40, DELAY.as_secs()));
    assert_eq!(brick.bitrot_counts().scrubbed_bytes, 250);
}

#[test]
fn scrubs_follow_the_schedule_across_restarts() {
    let Some(brick) = TestBrick::new("schedule", on()) else { return };
    let interval = BitrotPolicy::default().scrub_interval;
    let ended = |brick: &TestBrick, now: Duration| {
        brick.scrub(&|| now, &mut go_on).unwrap();
        brick.scrub_report(0).unwrap().ended_s
    };
    assert_eq!([ended(&brick, NOW), ended(&brick, NOW + interval / 2)], [None; 2]);
    let brick = brick.reopen(on());
    assert_eq!(ended(&brick, NOW + interval), Some((NOW + interval).as_secs()));
    let paused = BitrotPolicy { is_scrub_paused: true, ..BitrotPolicy::default() };
    brick.set_policy(Policy { bitrot: Some(paused), ..on() }).unwrap();
    assert_eq!(ended(&brick, NOW + 3 * interval), Some((NOW + interval).as_secs()));
}

#[test]
fn clients_neither_see_nor_set_signatures() {
    let Some(brick) = TestBrick::new("xattrs", on()) else { return };
    let gfid = closed(&brick, "f", b"contents").gfid;
    sign(&brick);
    let values = Dict::from_iter([(bitrot::BAD_FILE.as_bytes(), Value::Binary(b"1"[..].into()))]);
    assert_eq!(
        brick.call(&Request::SetXattr(SetXattr { gfid, values, ..SetXattr::default() })),
        Err(Errno::INVAL)
    );
    brick.caller.set((-4, b""));
    let xdata = Dict::from_iter([(&b"list-xattr"[..], Value::Int(1))]);
    let requests = [
        Request::Lookup(Lookup { gfid, xdata, ..Lookup::default() }),
        Request::GetXattr(GetXattr { gfid, ..GetXattr::default() }),
    ];
    for request in requests {
        let reply = brick.send(&request, &[]).reply.unwrap();
        assert!(!String::from_utf8_lossy(&reply).contains(bitrot::PREFIX));
    }
}
