"""Appends every IPv4 TCP segment of the ports in the arguments to /root/capture/PORT, until it is killed."""

import socket
import struct
import sys

ETH_P_ALL = 3
SO_RCVBUFFORCE = 33

tap = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ALL))
tap.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 32 << 20)
files = {int(port): open(f"/root/capture/{port}", "wb", buffering=0) for port in sys.argv[1:]}
while True:
    packet, (interface, *_) = tap.recvfrom(1 << 17)
    if interface != "lo" and packet[0] == 0x45 and packet[9] == socket.IPPROTO_TCP:
        for port in files.keys() & struct.unpack("!HH", packet[20:24]):
            files[port].write(packet[20 + (packet[32] >> 4) * 4 :])
