# File handles and directory offsets, as an NFS server uses them. The argument names a function.
import ctypes, errno, itertools, os, pickle, sys, time
from pathlib import Path

TOP = Path('/srv/shared')
FILES = ['deep/er/kept', *(f'deep/er/doomed-{number}' for number in range(8))]
DIRECTORIES = ['deep/er', 'deep/doomed']
LISTED = {f'name-{number}' for number in range(900)}
MS_REMOUNT = 32
libc = ctypes.CDLL(None, use_errno=True)

def checked(result):
    if result < 0: raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result

def handle_of(path):
    handle = ctypes.create_string_buffer((128).to_bytes(4, sys.byteorder), 136)
    checked(libc.name_to_handle_at(-100, bytes(path), handle, ctypes.byref(ctypes.c_int()), 0))
    return handle.raw

def use(handle, call):
    top = os.open(TOP, os.O_RDONLY)
    try: fd = checked(libc.open_by_handle_at(top, handle, os.O_RDONLY))
    finally: os.close(top)
    try: return call(fd)
    finally: os.close(fd)

def is_stale(handle):
    try: use(handle, os.fstat)
    except OSError as why: return why.errno == errno.ESTALE
    return False

def path_of(fd): return os.readlink(f'/proc/self/fd/{fd}')
def save(name, value): (TOP / name).write_bytes(pickle.dumps(value))
def load(name): return pickle.loads((TOP / name).read_bytes())

def create():
    for name in DIRECTORIES: (TOP / name).mkdir(parents=True)
    for name in FILES: (TOP / name).write_text(name)
    save('handles', {name: handle_of(TOP / name) for name in FILES + DIRECTORIES})

def check():
    handles = load('handles')
    # A file whose name the kernel has cached would have a path.
    assert use(handles[FILES[0]], path_of) == '/', 'the kernel still has the file'
    for name in FILES: assert use(handles[name], lambda fd: os.read(fd, 99)) == name.encode()
    for name in DIRECTORIES: assert use(handles[name], path_of) == str(TOP / name)
    for name, handle in handles.items(): assert handle_of(TOP / name) == handle

def check_after_eviction():
    # A remount drops the unused names and inodes of this file system alone.
    checked(libc.mount(None, bytes(TOP), None, MS_REMOUNT, None))
    check()

def delete_and_reuse():
    doomed = [TOP / name for name in FILES + DIRECTORIES if 'doomed' in name]
    numbers = {path.stat().st_ino for path in doomed}
    for path in doomed: path.rmdir() if path.is_dir() else path.unlink()
    for path in doomed: path.write_text('new')
    if 'gfs2' not in next(line for line in open('/proc/mounts') if f' {TOP} ' in line):
        return print('a volume never reuses an inode number')
    # The inodes are free once the other node has dropped them. The allocator returns to them in a new directory's resource group.
    deadline = time.monotonic() + 120
    for count in itertools.count():
        assert time.monotonic() < deadline, 'no inode was reused'
        path = TOP / f'deep/er/new-{count}'
        path.write_text('new')
        if path.stat().st_ino in numbers: return print(f'new file {count} has the inode of a deleted one')

def check_deleted():
    for name, handle in load('handles').items(): assert is_stale(handle) == ('doomed' in name), name

def read_batch(offset):
    """The names and offsets from one getdents(2) on a new descriptor."""
    fd, buffer = os.open(TOP / 'listed', os.O_RDONLY), ctypes.create_string_buffer(2048)
    os.lseek(fd, offset, os.SEEK_SET)
    data = ctypes.string_at(buffer, checked(libc.getdents64(fd, buffer, len(buffer))))
    os.close(fd)
    while data:
        yield data[19:].split(b'\0')[0].decode(), int.from_bytes(data[8:16], sys.byteorder)
        data = data[int.from_bytes(data[16:18], sys.byteorder):]

def list_and_remove(offset, names, count):
    """Removes each batch before it reads the next, as `rm -r` does on an NFS client."""
    while len(names) < count and (batch := list(read_batch(offset))):
        offset = batch[-1][1]
        for name in (name for name, _ in batch if name not in ('.', '..')):
            names.append(name), (TOP / 'listed' / name).unlink()
    return offset, names

def begin_listing():
    (TOP / 'listed').mkdir()
    for name in LISTED: (TOP / 'listed' / name).touch()
    save('listing', list_and_remove(0, [], len(LISTED) // 2))

def finish_listing():
    _, names = list_and_remove(*load('listing'), len(LISTED) + 1)
    assert sorted(names) == sorted(LISTED), f'{len(names)} of {len(LISTED)} names were listed'

globals()[sys.argv[1]]()
