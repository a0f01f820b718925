"""idle.py COMMAND...: a user opens private files on /one, and uses them only after root has run each COMMAND.

The command `remove` removes the files through /two, and `upgrade` replaces the daemon of /one.
"""

import fcntl
import os
import subprocess
import sys

USER = 1000
UPGRADE = 0x4CE0
NAMES = [f"idle{number}" for number in range(8)]


def become(user):
    os.seteuid(0)
    os.setegid(user)
    os.seteuid(user)


become(USER)
fds = [os.open(f"/one/{name}", os.O_RDWR | os.O_CREAT, 0o600) for name in NAMES]
for fd in fds:
    os.write(fd, b"before")
    os.fsync(fd)
for command in sys.argv[1:]:
    if command == "remove":
        for name in NAMES:
            os.unlink(f"/two/{name}")
    elif command == "upgrade":
        become(0)
        fcntl.ioctl(os.open("/one", os.O_RDONLY), UPGRADE)
        become(USER)
    else:
        become(0)
        subprocess.run(command, shell=True, check=True)
        become(USER)
for fd in fds:
    os.pwrite(fd, b" and after", 6)
    os.fsync(fd)
    os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
    assert os.pread(fd, 100, 0) == b"before and after"
