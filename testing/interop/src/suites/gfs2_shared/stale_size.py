"""Uses files that another node has grown, and whose disk it has filled, since this kernel learnt their sizes."""

import ctypes, errno, mmap, os, platform, struct, time

PAGE = 4096
IO_SETUP, IO_SUBMIT, IO_GETEVENTS = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[platform.machine()]
libc = ctypes.CDLL(None)
syscall, libc.mmap.restype = libc.syscall, ctypes.c_void_p


def write_asynchronously(file, offset, content, is_readable=True):
    """Returns the result of a write through io_submit(2)."""
    size = len(content)
    context, data, event = ctypes.c_ulong(), mmap.mmap(-1, size), ctypes.create_string_buffer(32)
    data[:] = content
    address = ctypes.addressof(ctypes.c_char.from_buffer(data)) if is_readable else 0
    request = ctypes.create_string_buffer(struct.pack("QIIHhIQQqQII", 0, 0, 0, 1, 0, file, address, size, offset, 0, 0, 0))
    assert syscall(IO_SETUP, 1, ctypes.byref(context)) == 0
    assert syscall(IO_SUBMIT, context, ctypes.c_long(1), ctypes.byref(ctypes.c_void_p(ctypes.addressof(request)))) == 1
    assert syscall(IO_GETEVENTS, context, ctypes.c_long(1), ctypes.c_long(1), event, None) == 1
    return struct.unpack("QQqq", event)[2]


def create(name, size, flags=0):
    file = os.open(name, os.O_RDWR | os.O_CREAT | flags)
    os.ftruncate(file, size)
    return file


# The kernel splits each of these appends into requests of 1 MiB.
log, records = create("log", 0, os.O_DIRECT | os.O_APPEND), [os.urandom((2 << 20) + PAGE) for _ in range(10)]
for record in records:
    assert write_asynchronously(log, 0, record) == len(record)
assert open("log", "rb").read() == b"".join(records), "the parts of an append are out of order"

failing, remapped = create("failing", PAGE, os.O_DIRECT), create("remapped", 2 * PAGE)
holes = mmap.mmap(remapped, 0)
holes[0] = 1
faulting, grown, sparse = create("faulting", PAGE, os.O_DIRECT), create("grown", 100), create("sparse", 8 << 20)
ahead, stored = libc.mmap(None, 3 * PAGE, 3, mmap.MAP_SHARED, grown, ctypes.c_long(0)), os.urandom(8 << 20)
unsynced = mmap.mmap(sparse, 0)
unsynced[:] = stored
open("/run/opened", "w")
while not os.path.exists("/run/appended"):
    time.sleep(0.05)

unsynced.flush()
assert os.pread(sparse, len(stored), 0) == stored

for offset in 200, 2 * PAGE:
    ctypes.memset(ahead + offset, ord("a"), 1)
os.fsync(grown)
assert os.pread(grown, 1, 200) + os.pread(grown, 1, 2 * PAGE) == b"aa", "a store to appended bytes is lost"

assert write_asynchronously(faulting, PAGE, bytes(PAGE), is_readable=False) == -errno.EFAULT
assert (size := os.fstat(faulting).st_size) == 3 * PAGE, f"after a write from a bad address the size is {size}"

assert write_asynchronously(failing, 1 << 30, bytes(1 << 20)) == -errno.ENOSPC
assert (size := os.fstat(failing).st_size) == 3 * PAGE, f"after a failed write the size is {size}"

os.ftruncate(failing, PAGE)
assert os.fstat(failing).st_size == PAGE

assert mmap.mmap(remapped, 0)[-1] == ord("b")
