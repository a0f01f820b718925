"""Overwrites and appends numbered records, which straddle stripes, and checks them afterwards.

records.py write FILE LOG FIRST STEP: writes until LOG.stop exists, to every STEP-th slot from FIRST on. It pauses
between writes once LOG.slow exists.
records.py check FILE LOG…: each slot must have its last acknowledged record, or one that was in flight.
"""

import os
import random
import sys
import time

BYTES, SLOTS = 1500, 2000


def record(slot: int, number: int) -> bytes:
    return random.Random(slot << 32 | number).randbytes(BYTES) if number else bytes(BYTES)


def write(path: str, log_path: str, first: int, step: int) -> None:
    fd, rng = os.open(path, os.O_RDWR | os.O_CREAT), random.Random(first)
    with open(log_path, "a", buffering=1) as log:
        for number in range(1, sys.maxsize):
            if os.path.exists(log_path + ".stop"):
                return os.close(fd)
            if os.path.exists(log_path + ".slow"):
                time.sleep(0.1)
            slot = rng.randrange(first, min(SLOTS, first + step * number), step)
            print(slot, number, "begun", file=log)
            assert os.pwrite(fd, record(slot, number), slot * BYTES) == BYTES
            print(slot, number, "done", file=log)


def check(path: str, logs: list[str]) -> None:
    allowed: dict[int, list[int]] = {}
    for slot, number, state in (line.split() for log in logs for line in open(log)):
        earlier = allowed.get(int(slot), [0]) if state == "begun" else []
        allowed[int(slot)] = earlier + [int(number)]
    assert len(allowed) > 3, "the writers have hardly run"
    fd = os.open(path, os.O_RDONLY)
    for slot, numbers in allowed.items():
        found = os.pread(fd, BYTES, slot * BYTES).ljust(BYTES, b"\0")
        choices = [record(slot, number) for number in numbers]
        # A write that was not acknowledged may have reached only some of its stripes.
        assert found in choices or all(byte in column for byte, *column in zip(found, *choices)), slot


if sys.argv[1] == "write":
    write(sys.argv[2], sys.argv[3], int(sys.argv[4]), int(sys.argv[5]))
else:
    check(sys.argv[2], sys.argv[3:])
