"""Writes files and blocks that describe themselves, and finds whole copies of them.

    load.py files DIRECTORY          write files until SIGTERM
    load.py blocks DEVICE...         write blocks until SIGTERM
    load.py large DIRECTORY          write one large file
    load.py scan PATH...             print `PATH NAME VERSION HAS_ITS_NAME IS_KEPT HAS_MODE` for each whole copy

A writer lists what it has synced in the ledger. It goes on after an error, because a failed write promises nothing.
"""
import errno, mmap, os, signal, sys, time
from collections.abc import Callable

LEDGER = "/root/synced"
BLOCK = 4096
SLOTS = 256
PAGES = 6
HOST = os.uname().nodename


def contents(name: str, version: int, size: int) -> bytes:
    line = f"drill {name} {version} {size}\n".encode()
    return (line * (size // len(line) + 1))[:size]


def identify(data: bytes) -> tuple[str, int] | None:
    try:
        _, name, version, size = data[:100].split(b"\n")[0].decode().split(" ")
        if int(size) == len(data) and data == contents(name, int(version), len(data)):
            return name, int(version)
    except ValueError:
        pass
    return None


def acknowledge(name: str, version: int) -> None:
    with open(LEDGER, "a") as ledger:
        ledger.write(f"{name} {version}\n")


def write_file(directory: str, name: str, size: int, is_replaced: bool) -> None:
    version = time.time_ns()
    first_name = f"new-{version}" if is_replaced else name
    with open(f"{directory}/{first_name}", "xb") as file:
        file.write(contents(name, version, size))
        file.flush()
        os.fsync(file.fileno())
    if is_replaced:
        os.rename(f"{directory}/{first_name}", f"{directory}/{name}")
    parent = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(parent)
    finally:
        os.close(parent)
    acknowledge(name, version)


def write_next_file(turn: int, directories: list[str]) -> None:
    # The subdirectory exists only on the volume, so nothing is written while that is not mounted.
    directory = f"{directories[0]}/load"
    if turn % 2:
        write_file(directory, f"page-{turn // 2 % PAGES}", 150_000, True)
    else:
        write_file(directory, f"file-{HOST}-{time.time_ns()}", 3000, False)


def write_next_block(turn: int, devices: list[str]) -> None:
    # Each node has its own slots, so that no write hides the loss of another node's.
    slot = turn % SLOTS + (SLOTS if HOST == "b" else 0)
    for volume, device in enumerate(devices):
        name, version = f"volume{volume}-{slot}", time.time_ns()
        aligned = mmap.mmap(-1, BLOCK)
        aligned.write(contents(name, version, BLOCK))
        file = os.open(device, os.O_WRONLY | os.O_DIRECT)
        try:
            if os.pwrite(file, aligned, slot * BLOCK) != BLOCK:
                raise OSError(errno.EIO, "short write")
            os.fsync(file)
        finally:
            os.close(file)
        acknowledge(name, version)


def repeat(write: Callable[[int, list[str]], None], paths: list[str]) -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    turn = os.path.getsize(LEDGER)
    while signal.SIGTERM not in signal.sigpending():
        turn += 1
        try:
            write(turn, paths)
        except OSError as error:
            print(time.strftime("%T"), error, file=sys.stderr, flush=True)
        time.sleep(0.25)


def scan_disk(path: str) -> None:
    aligned = mmap.mmap(-1, 2 * SLOTS * BLOCK)
    os.preadv(os.open(path, os.O_RDONLY | os.O_DIRECT), [aligned], 0)
    for start in range(0, len(aligned), BLOCK):
        if found := identify(aligned[start : start + BLOCK]):
            print(path, *found, True, False, True)


def scan_tree(path: str) -> None:
    for directory, subdirectories, names in os.walk(path):
        # A brick's handles are not names: a file that has only a handle is lost.
        subdirectories[:] = [name for name in subdirectories if name != ".glusterfs"]
        for name in names:
            try:
                with open(f"{directory}/{name}", "rb") as file:
                    has_mode = os.fstat(file.fileno()).st_mode & 0o777 != 0
                    found = identify(file.read())
            except OSError:
                continue
            if found:
                has_its_name = f"{directory}/{name}" == f"{path}/load/{found[0]}"
                is_kept = directory.startswith(f"{path}/.lockstep-geo-kept")
                print(path, *found, has_its_name, is_kept, has_mode)


command, *arguments = sys.argv[1:]
if command == "files":
    repeat(write_next_file, arguments)
elif command == "blocks":
    repeat(write_next_block, arguments)
elif command == "large":
    write_file(f"{arguments[0]}/load", f"large-{time.time_ns()}", 6_000_000, False)
else:
    for argument in arguments:
        if os.path.isfile(argument):
            scan_disk(argument)
        else:
            scan_tree(argument)
