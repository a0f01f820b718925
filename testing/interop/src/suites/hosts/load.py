"""A checked load: `load.py write|count PATH [OFFSET]`.

Record N is a block at OFFSET + 4096 N, and beside a regular file also the file PATH.d/N. `write` continues after the
last whole record, and prints "ok PATH N" once one is synced. Any error ends it. `count` prints the number of whole records.
It stops at $ENOUGH, because a reader that is slower than the writer would never reach the end.
"""
import hashlib, itertools, mmap, os, stat, sys, time

SIZE = 4096
command, path = sys.argv[1:3]
offset = int(sys.argv[3]) if len(sys.argv) > 3 else 0
is_device = os.path.exists(path) and stat.S_ISBLK(os.stat(path).st_mode)
directory = path + ".d"
buffer = mmap.mmap(-1, SIZE)


def content(number):
    return hashlib.sha256(b"%d" % number).digest() * (SIZE // 32)


def is_whole(number):
    if os.preadv(log, [buffer], offset + number * SIZE) != SIZE or buffer[:] != content(number):
        return False
    try:
        return is_device or open(f"{directory}/{number}", "rb").read() == content(number)[:100]
    except FileNotFoundError:
        return False


def sync(name):
    descriptor = os.open(name, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def write(number):
    if not is_device:
        with open(f"{directory}/new", "wb") as file:
            file.write(content(number)[:100])
            file.flush()
            os.fsync(file.fileno())
        os.rename(f"{directory}/new", f"{directory}/{number}")
        sync(directory)
    buffer[:] = content(number)
    assert os.pwritev(log, [buffer], offset + number * SIZE) == SIZE
    os.fsync(log)


def report(line):
    os.write(1, f"{line}\n".encode())


try:
    log = os.open(path, os.O_DIRECT | os.O_RDWR if is_device else os.O_RDWR | os.O_CREAT)
    enough = int(os.environ.get("ENOUGH", -1))
    first = next(number for number in itertools.count() if number == enough or not is_whole(number))
    if command == "count":
        report(first)
        sys.exit()
    if not is_device:
        os.makedirs(directory, exist_ok=True)
        sync(os.path.dirname(path))
    for number in itertools.count(first):
        began = time.monotonic()
        write(number)
        report(f"ok {path} {number}")
        # On a slow host the loads would otherwise take most of the processors from the guests that boot.
        time.sleep(min(1 + 4 * (time.monotonic() - began), 4))
except OSError as error:
    report(f"error {path} {error}")
    sys.exit(1)
