# The operations whose costs are counted. `costs.py NAME prepare` runs first; `costs.py NAME COUNT` then prints the FUSE requests and
# the calls to bricks that COUNT operations take.
import mmap, os, sys, time

KIB, MIB = 1 << 10, 1 << 20
name, step = sys.argv[1:]

def new_file(number, *changes):
    fd = os.open(f'{name}/{number}', os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    os.write(fd, bytes(4 * KIB))
    for change in changes: change(fd)
    os.close(fd)

def create(numbers):
    for number in numbers: new_file(number)

def extract(numbers):
    for number in numbers:
        new_file(number, lambda fd: os.utime(fd, (5, 7)), lambda fd: os.fchown(fd, 3, 3), lambda fd: os.fchmod(fd, 0o644))

def mkdir(numbers):
    for number in numbers: os.mkdir(f'{name}/{number}')

def unlink(numbers):
    for number in numbers: os.unlink(f'{name}/{number}')

def stream(numbers):
    """The buffer is aligned, because the kernel would otherwise split each write."""
    fd, block = os.open(f'{name}/file', os.O_WRONLY | os.O_CREAT), mmap.mmap(-1, MIB)
    for _ in numbers: os.write(fd, block)
    os.fsync(fd), os.close(fd)

def log(numbers):
    """Appends beyond the first 64 MiB, and so to a shard if the file has any."""
    fd = os.open(f'{name}/file', os.O_WRONLY | os.O_APPEND)
    for _ in numbers: os.write(fd, bytes(512))
    os.close(fd)

def read_back(numbers):
    fd = os.open(f'{name}/file', os.O_RDWR | os.O_CREAT)
    for number in numbers: os.write(fd, bytes(4 * KIB)), os.pread(fd, 4 * KIB, number * 4 * KIB)
    os.close(fd)

def overwrite(numbers, sync=lambda fd: None):
    """Writes beyond the first 64 MiB, and so into a shard if the file has any."""
    fd, block = os.open(f'{name}/file', os.O_RDWR | os.O_DIRECT), mmap.mmap(-1, 4 * KIB)
    for number in numbers: os.pwrite(fd, block, 64 * MIB + number * 4 * KIB), sync(fd)
    os.close(fd)

def overwrite_fdatasync(numbers): overwrite(numbers, os.fdatasync)

def overwrite_fsync(numbers): overwrite(numbers, os.fsync)

def counts():
    time.sleep(0.1)
    pairs = dict(pair.split('=') for pair in os.getxattr('.', 'lockstep.counts').decode().split())
    return int(pairs['requests']), int(pairs['calls'])

if step == 'prepare':
    os.mkdir(name)
    if name == 'unlink': create(range(200))
    if name.startswith(('overwrite', 'log')):
        with open(f'{name}/file', 'wb') as file: file.seek(64 * MIB), file.write(bytes(MIB))
    # A delayed post-op must not count as part of the work.
    time.sleep(2.5)
else:
    before = counts()
    globals()[name](range(int(step)))
    print(*(after - before for after, before in zip(counts(), before)))
