"""Makes the same seeded changes in several directories: change.py SEED STEPS DIRECTORY…"""

import os
import random
import stat
import subprocess
import sys


def sized(rng: random.Random) -> int:
    """A length or offset, often near a multiple of a chunk."""
    near = rng.randrange(40) * 512 + rng.choice([0, 0, -1, 1])
    return max(1, rng.choice([near, near, rng.randrange(20_000), rng.randrange(600_000)]))


def write(path: str, offset: int, data: bytes, flags: int) -> None:
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | flags, 0o644)
    assert os.pwrite(fd, data, offset) == len(data)
    os.close(fd)


def fail(error: OSError) -> None:
    raise error


def survey() -> tuple[list[str], list[str], dict[str, int]]:
    """The directories, the other names, and the sizes of the regular files."""
    tree = sorted((top, sorted(names)) for top, _, names in os.walk(".", onerror=fail))
    names = {f"{top}/{name}": os.lstat(f"{top}/{name}") for top, names in tree for name in names}
    sizes = {name: status.st_size for name, status in names.items() if stat.S_ISREG(status.st_mode)}
    return [top for top, _ in tree], list(names), sizes


def step(rng: random.Random, directories: list[str], names: list[str], sizes: dict[str, int]) -> None:
    files = list(sizes)
    new = f"{rng.choice(directories)}/{rng.getrandbits(32):x}"
    file = rng.choice(files) if files else None
    action = rng.choice(
        "create create mkdir write write write append truncate rewrite allocate punch chmod chown xattr "
        "rename replace link symlink fifo unlink move".split()
    )
    if action == "create" or file is None:
        write(new, 0, rng.randbytes(sized(rng)), os.O_EXCL)
    elif action in ("write", "append", "rewrite"):
        flags = {"write": 0, "append": os.O_APPEND, "rewrite": os.O_TRUNC}[action]
        write(file, sized(rng), rng.randbytes(sized(rng)), flags)
    elif action == "truncate":
        os.truncate(file, sized(rng))
    elif action == "allocate":
        subprocess.run(["fallocate", "-o", str(sized(rng)), "-l", str(sized(rng)), file], check=True)
    elif action == "punch":
        # GlusterFS's client extends a file if the hole reaches into its last stripe.
        offset, length = sized(rng), sized(rng)
        if offset + length + 8192 < sizes[file]:
            subprocess.run(["fallocate", "-p", "-o", str(offset), "-l", str(length), file], check=True)
    elif action == "chmod":
        os.chmod(rng.choice([file] + directories[1:]), rng.choice([0o700, 0o751, 0o777]))
    elif action == "chown":
        os.chown(file, rng.randrange(5), rng.randrange(5))
    elif action == "xattr":
        os.setxattr(rng.choice([file] + directories[1:]), f"user.{rng.randrange(3)}", b"%d" % rng.getrandbits(16))
    elif action in ("rename", "replace"):
        os.rename(file, new if action == "rename" else rng.choice(files))
    elif action == "move":
        directory = rng.choice(directories)
        if not new.startswith(directory + "/"):
            os.rename(directory, new)
    elif action == "link":
        os.link(file, new)
    elif action == "symlink":
        os.symlink("nowhere", new)
    elif action == "fifo":
        os.mkfifo(new)
    elif action == "mkdir":
        os.mkdir(new)
    else:
        os.unlink(rng.choice(names))


generators = {directory: random.Random(sys.argv[1]) for directory in sys.argv[3:]}
for number in range(int(sys.argv[2])):
    found = []
    for directory, rng in generators.items():
        os.chdir(directory)
        found.append(survey())
        assert found[-1] == found[0], f"before step {number}: {found}"
        step(rng, *found[-1])
