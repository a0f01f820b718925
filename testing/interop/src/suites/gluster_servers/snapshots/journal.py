"""Appends numbered records to several files in turn, and syncs each. A snapshot must have a prefix of them.

write DIRECTORY: runs until /run/stop exists, and prints the longest pause in seconds.
check DIRECTORY LEAST: prints the number of records, which must be at least LEAST.
"""

import os
import sys
import time

FILES = 5
# Records cross the borders of stripes and shards.
RECORD_BYTES = 70_001


def record(number: int) -> bytes:
    return (b"%09d" % number * RECORD_BYTES)[:RECORD_BYTES]


def write(directory: str) -> None:
    files = [os.open(f"{directory}/journal{n}", os.O_WRONLY | os.O_CREAT) for n in range(FILES)]
    number, longest = 0, 0.0
    while not os.path.exists("/run/stop"):
        started = time.monotonic()
        os.write(files[number % FILES], record(number))
        os.fsync(files[number % FILES])
        longest = max(longest, time.monotonic() - started)
        number += 1
        with open("/run/count.new", "w") as count:
            count.write(str(number))
        os.rename("/run/count.new", "/run/count")
        time.sleep(0.01)
    print(longest)


def check(directory: str, least: int) -> None:
    contents = [open(f"{directory}/journal{n}", "rb").read() for n in range(FILES)]

    def part(number: int) -> bytes:
        return contents[number % FILES][number // FILES * RECORD_BYTES :][:RECORD_BYTES]

    count = 0
    while part(count) == record(count):
        count += 1
    assert count >= least, f"{count} records are whole, but {least} had been synced"
    assert not any(part(count + n) for n in range(1, FILES + 1)), f"record {count} is missing, but a later one is there"
    print(count)


if sys.argv[1] == "write":
    write(sys.argv[2])
else:
    check(sys.argv[2], int(sys.argv[3]))
