//! Upper bounds on the FUSE requests of GFS2's operations (docs/dev/costs.md).

use fixtures::{TestLab, can_run, has_parent_getattr};

const FILES: u32 = 500;

/// Each row has the work for the file `$f`, and the requests that it may take. The fraction allows for the loop around it.
const BOUNDS: [(&str, f64); 2] = [("printf %4000s x > $f", 4.1), ("unlink $f", 2.1)];

fn mounted(test: &str) -> TestLab {
    let lab = TestLab::new(test);
    lab.boot("a", &[]);
    lab.add_disk("a", "disk", "/dev/xvdb");
    lab.inside("a", "mkfs.gfs2 -O -q -p lock_nolock -J 16 /dev/xvdb && mount -t gfs2 /dev/xvdb /srv");
    lab
}

fn run_python(test: &str, script: &str) {
    let lab = mounted(test);
    lab.inside("a", &format!("python3 - <<'END'{script}END"));
    lab.inside("a", "umount /srv");
}

#[test]
fn small_files_on_gfs2_take_few_requests() {
    if !can_run("small_files_on_gfs2_take_few_requests") {
        return;
    }
    let lab = mounted("gfs2-costs");
    let requests = || -> f64 {
        let script =
            "lockstep metrics gfs2-mount | awk '/^lockstep_filesystem_operations_total/ { print $NF }'";
        lab.inside("a", script).trim().parse().unwrap()
    };
    for (work, bound) in BOUNDS {
        let before = requests();
        lab.inside("a", &format!("cd /srv && for f in $(seq {FILES}); do {work} || exit; done"));
        let each = (requests() - before) / f64::from(FILES);
        assert!((1.0..=bound + f64::from(has_parent_getattr())).contains(&each), "{work}: {each} requests");
    }
    lab.inside("a", "umount /srv");
}

/// One thread keeps reading a page, and another keeps storing to it, while the file's creator writes past the page cache.
const RACE: &str = r"
import mmap, os, threading
writer = os.open('/srv/f', os.O_CREAT | os.O_WRONLY)
os.write(writer, bytes(4096))
other = os.open('/srv/f', os.O_RDWR)
page, done = mmap.mmap(other, 4096), threading.Event()
def read():
    while not done.is_set(): os.pread(other, 8, 0)
def store():
    while not done.wait(0.0002): page[4000] = 1
for work in read, store: threading.Thread(target=work, daemon=True).start()
for number in range(1, 1500):
    value = number.to_bytes(8, 'big')
    os.pwrite(writer, value, 0)
    assert os.pread(other, 8, 0) == page[:8] == value, number
done.set()
assert page[4000] == 1
";

#[test]
fn readers_and_mappings_see_each_write_of_a_new_file() {
    if !can_run("readers_and_mappings_see_each_write_of_a_new_file") {
        return;
    }
    run_python("gfs2-uncached", RACE);
}

/// A thread keeps reading a file through the page cache, while it is overwritten with asynchronous direct I/O.
const DIRECT_RACE: &str = r"
import ctypes as c, ctypes.util, mmap, os, struct, threading
SIZE, WRITE = 512 << 10, 1
aio, context, event = c.CDLL(ctypes.util.find_library('aio')), c.c_void_p(), c.create_string_buffer(32)
assert aio.io_setup(1, c.byref(context)) == 0
writer = os.open('/srv/f', os.O_CREAT | os.O_RDWR | os.O_DIRECT)
data, reader, done = mmap.mmap(-1, SIZE), os.open('/srv/f', os.O_RDONLY), threading.Event()
address = c.addressof(c.c_char.from_buffer(data))
request = c.create_string_buffer(struct.pack('16xH2xIQQ24x', WRITE, writer, address, SIZE))
def read():
    while not done.is_set(): os.pread(reader, SIZE, 0)
threading.Thread(target=read, daemon=True).start()
for number in range(250):
    data[:] = bytes([number]) * SIZE
    assert aio.io_submit(context, c.c_long(1), c.byref(c.pointer(request))) == 1
    assert aio.io_getevents(context, c.c_long(1), c.c_long(1), event, None) == 1
    assert os.pread(reader, SIZE, 0) == data[:], number
done.set()
";

#[test]
fn readers_see_each_asynchronous_direct_write() {
    if !can_run("readers_see_each_asynchronous_direct_write") {
        return;
    }
    run_python("gfs2-direct", DIRECT_RACE);
}
