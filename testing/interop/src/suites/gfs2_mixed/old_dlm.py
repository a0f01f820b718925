"""Answers on the DLM's TCP port of the address argv[1] with a header of version 3.1, as Linux before 5.14 does."""

import socket
import struct
import sys

VERSION, NODE, RCOM, HEADER_BYTES, RCOM_BYTES = 0x0003_0001, 1, 2, 16, 48

listener = socket.create_server((sys.argv[1], 21064))
print("listening", flush=True)
while True:
    connection, _ = listener.accept()
    with connection:
        try:
            request = connection.recv(4096)
            header = struct.pack("<I4sIHBB", VERSION, request[4:8], NODE, RCOM_BYTES, RCOM, 0)
            connection.sendall(header + bytes(RCOM_BYTES - HEADER_BYTES))
        except OSError:
            pass
