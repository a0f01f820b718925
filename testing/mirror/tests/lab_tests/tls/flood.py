"""Usage: flood.py HOST PORT COMMAND. Opens 10,000 silent or stalled connections, and holds them while COMMAND runs."""

import resource
import socket
import subprocess
import sys

host, port, command = sys.argv[1:]
resource.setrlimit(resource.RLIMIT_NOFILE, (10_100, 10_100))
tls_record = b"\x16\x03\x01\x3f\xff\x01\x00"
starts = [b"", b"\x02", tls_record, b"LKTLS1" + bytes(10) + tls_record, bytes(16) + b"\x00\x0f\xff\xff"]
held = []
for index in range(10_000):
    held.append(socket.create_connection((host, int(port)), timeout=30))
    try:
        held[-1].send(starts[index % len(starts)])
    except ConnectionError:
        pass
sys.exit(subprocess.call(command, shell=True, timeout=90))
