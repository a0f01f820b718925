"""scale.py OPERATION DIRECTORY COUNT MOUNT...

Runs an operation COUNT times on each mount at once, each in its own directory. Prints the microseconds per operation
over all mounts, and the calls to bricks per operation.
"""
import multiprocessing
import os
import sys
import time
from typing import Callable

EACH: dict[str, Callable[[str], object]] = {
    'create': lambda name: os.close(os.open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY)),
    'rename': lambda name: os.rename(name, name + 'r'),
    'unlink': lambda name: os.unlink(name + 'r'),
    'mkdir': os.mkdir,
    'rmdir': os.rmdir,
}


def work(operation: str, directory: str, count: int) -> None:
    os.chdir(directory)
    if operation == 'list':
        assert [entry.stat().st_size for entry in os.scandir()] == [0] * count
    else:
        for number in range(count):
            EACH[operation](str(number))


def calls(mounts: list[str]) -> int:
    return sum(int(os.getxattr(mount, 'lockstep.counts').split(b'calls=')[1].split()[0]) for mount in mounts)


def main(operation: str, name: str, count: int, mounts: list[str]) -> None:
    directories: list[str] = [f'{mount}/{name}.{number}' for number, mount in enumerate(mounts)]
    for directory in directories:
        os.makedirs(directory, exist_ok=True)
    with multiprocessing.Pool(len(mounts)) as pool:
        calls_before: int = calls(mounts)
        begun: float = time.monotonic()
        pool.starmap(work, [(operation, directory, count) for directory in directories], chunksize=1)
        seconds: float = time.monotonic() - begun
    total: int = count * len(mounts)
    print(seconds * 1e6 / total, (calls(mounts) - calls_before) / total)


if __name__ == '__main__':
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4:])
