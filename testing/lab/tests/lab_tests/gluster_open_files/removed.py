"""removed.py MOUNT REMOVER [COMMAND]: uses open files that the mount REMOVER has removed or replaced.

COMMAND runs between the removal and the use.
"""

import fcntl
import mmap
import os
import subprocess
import sys

# More than one shard.
SIZE = 5 << 20
DATA = os.urandom(SIZE)

mount, remover, *command = sys.argv[1:]


def write(path, data):
    with open(path, "wb") as file:
        file.write(data)


def replace(path):
    write(f"{path}.new", b"successor")
    os.rename(f"{path}.new", path)


def use_reader(fd):
    assert (os.fstat(fd).st_size, os.pread(fd, SIZE, 0)) == (SIZE, DATA)
    fcntl.flock(fd, fcntl.LOCK_EX)
    fcntl.flock(fd, fcntl.LOCK_UN)
    with mmap.mmap(fd, SIZE, prot=mmap.PROT_READ) as mapped:
        assert mapped[:] == DATA
    with open(f"/proc/self/fd/{fd}", "rb") as again:
        assert again.read() == DATA


def use_writer(fd):
    use_reader(fd)
    fcntl.lockf(fd, fcntl.LOCK_EX)
    os.pwrite(fd, b"end", 2 * SIZE)
    os.fsync(fd)
    assert os.pread(fd, 10, 2 * SIZE) == b"end"
    os.fchmod(fd, 0o600)
    os.ftruncate(fd, 8192)
    with mmap.mmap(fd, 8192) as mapped:
        mapped[:6] = b"mapped"
        mapped.flush()
    os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
    assert os.pread(fd, SIZE, 0) == b"mapped" + DATA[6:8192]
    found = os.fstat(fd)
    assert (found.st_size, found.st_nlink, found.st_mode & 0o777) == (8192, 0, 0o600), found


files = []
for remove in [os.unlink, replace]:
    for flags, use in [(os.O_RDONLY, use_reader), (os.O_RDWR, use_writer)]:
        name = f"{remove.__name__}-{use.__name__}-{os.getpid()}"
        write(f"{remover}/{name}", DATA)
        fd = os.open(f"{mount}/{name}", flags)
        remove(f"{remover}/{name}")
        files.append((name, fd, use))
if command:
    subprocess.run(command, shell=True, check=True)
for name, fd, use in files:
    print(name)
    os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
    use(fd)
    os.close(fd)
