"""replace.py SECONDS MOUNT...: replaces pages and symbolic links by rename(2) while all mounts read them."""

import collections
import multiprocessing
import os
import random
import stat
import sys
import time

PAGES = ["page0", "page1"]


def version(number):
    """A page's length follows from its bytes, so a reader can tell a mixture of two versions."""
    return bytes([number]) * (100 * number)


def write(path, data):
    with open(path, "wb") as file:
        file.write(data)


def replace():
    # The data is on the subvolume of the temporary name.
    temporary = f"new{os.getpid()}-{random.randrange(8)}"
    if random.randrange(4) == 0:
        os.symlink(random.choice(PAGES), temporary)
        os.rename(temporary, "current")
    else:
        write(temporary, version(random.randrange(1, 100)))
        os.rename(temporary, random.choice(PAGES))


def read():
    name = random.choice(PAGES + ["current"])
    assert stat.S_ISREG(os.stat(name).st_mode)
    with open(name, random.choice(["rb", "rb", "r+b"])) as file:
        data = file.read()
        assert data and data == version(data[0]), "mixed contents"
        assert os.fstat(file.fileno()).st_size == len(data), "wrong size"


def repeat(action, mount, end):
    os.chdir(mount)
    random.seed()
    outcomes = collections.Counter()
    while time.time() < end:
        try:
            action()
            outcomes[action.__name__] += 1
        except (OSError, AssertionError) as error:
            line = error.__traceback__.tb_next.tb_lineno
            outcomes[f"{mount}, line {line}: {error}"] += 1
    return outcomes


seconds, *mounts = sys.argv[1:]
for page in PAGES:
    write(f"{mounts[0]}/{page}", version(1))
os.symlink(PAGES[0], f"{mounts[0]}/current")
end = time.time() + float(seconds)
jobs = [(action, mount, end) for action in [replace, read, read] for mount in mounts]
with multiprocessing.get_context("fork").Pool(len(jobs)) as pool:
    total = sum(pool.starmap(repeat, jobs, chunksize=1), collections.Counter())
print(dict(total))
assert set(total) == {"replace", "read"}
