"""Makes seeded changes of every kind in the current directory. Arguments: the seed and the number of seconds."""

import os
import random
import shutil
import sys
import time

dice = random.Random(int(sys.argv[1]))


def path() -> str:
    """Names are few, so that they collide."""
    return "/".join(dice.choice("abcde") for _ in range(dice.choice([1, 2, 2, 3, 3, 3, 4])))


def write(flags: int) -> None:
    file = os.open(path(), os.O_WRONLY | os.O_NOFOLLOW | flags, 0o644)
    try:
        offset = dice.choice([0, dice.randrange(1 << 16), dice.randrange(9 << 20)])
        os.pwrite(file, dice.randbytes(dice.choice([1, 700, 5000, 200_000])), offset)
    finally:
        os.close(file)


CHANGES = [
    (6, lambda: os.makedirs(path())),
    (9, lambda: write(os.O_CREAT)),
    (2, lambda: write(os.O_TRUNC)),
    (3, lambda: write(os.O_APPEND)),
    (9, lambda: os.rename(path(), path())),
    (4, lambda: os.link(path(), path(), follow_symlinks=False)),
    (1, lambda: os.symlink("nowhere", path())),
    (4, lambda: os.unlink(path())),
    (0.3, lambda: shutil.rmtree(path())),
    (3, lambda: os.truncate(path(), dice.randrange(9 << 20))),
    (2, lambda: os.chmod(path(), dice.randrange(0o1000))),
    (2, lambda: os.lchown(path(), dice.randrange(3), dice.randrange(3))),
    (2, lambda: os.setxattr(path(), "user." + dice.choice("xy"), dice.randbytes(9))),
    (1, lambda: os.removexattr(path(), "user.x")),
]

count, until = 0, time.monotonic() + int(sys.argv[2])
while time.monotonic() < until:
    try:
        dice.choices(CHANGES, [weight for weight, _ in CHANGES])[0][1]()
        count += 1
    except OSError:
        pass
print(count)
