#!/usr/bin/python3 -S
"""Stands in for /usr/sbin/glusterfsd, so that GlusterFS's glusterd starts Lockstep's brick for the paths that are
marked in /mnt/stage/ours. It does what that glusterd expects of a brick: lock the pid file and sign in."""

import fcntl
import glob
import os
import signal
import socket
import struct
import sys
import time


def option(name: str) -> str:
    return sys.argv[sys.argv.index(name) + 1]


def sign_in(brick: bytes, port: int) -> None:
    """Calls SIGNIN of the port mapper, which forgets the port when the connection closes."""
    call = struct.pack(">10I", 1, 0, 2, 34123456, 1, 4, 0, 0, 0, 0)
    call += struct.pack(">I", len(brick)) + brick + bytes(-len(brick) % 4) + struct.pack(">2I", port, os.getpid())
    connection = socket.create_connection(("127.0.0.1", 24007))
    connection.sendall(struct.pack(">I", 1 << 31 | len(call)) + call)
    os.set_inheritable(connection.detach(), True)


# A quota crawl must find the bricks with their new volfiles, which Lockstep's read on SIGHUP.
if any(word.startswith("client_per_brick/") for word in sys.argv):
    for marked in os.listdir("/mnt/stage/ours"):
        with open(glob.glob(f"/run/gluster/vols/v/*-{marked}.pid")[0]) as file:
            os.kill(int(file.read()), signal.SIGHUP)
    time.sleep(0.5)
if "--brick-name" not in sys.argv or not os.path.exists("/mnt/stage/ours/" + os.path.basename(option("--brick-name"))):
    os.execv("/mnt/stage/glusterfsd", sys.argv)
if os.fork():
    sys.exit(0)
os.setsid()
pid_file = os.open(option("-p"), os.O_RDWR | os.O_CREAT | os.O_TRUNC)
os.set_inheritable(pid_file, True)
fcntl.lockf(pid_file, fcntl.LOCK_EX)
os.write(pid_file, b"%d\n" % os.getpid())
sign_in(option("--brick-name").encode(), int(option("--brick-port")))
name = option("--volfile-id")
arguments = ["-f", f"/var/lib/glusterd/vols/{name.split('.')[0]}/{name}.vol", "-S", option("-S"), "-l", option("-l")]
arguments += ["--listen", "0.0.0.0:" + option("--brick-port")]
arguments += ["--server-id", next(word.split("=")[1] for word in sys.argv if "glusterd-uuid=" in word)]
os.execv("/mnt/stage/lockstep", ["glusterfsd", *arguments])
