"""Forwards Ethernet frames between two interfaces after a delay, for kernels without netem.

Usage: slow-link.py INTERFACE INTERFACE ROUND_TRIP_MS
"""
import collections
import select
import socket
import sys
import time

ETH_P_ALL, SOL_PACKET, PACKET_VNET_HDR, SO_RCVBUFFORCE = 3, 263, 15, 33


def open_interface(name):
    port = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
    # The header carries the offloaded checksums and segmentation.
    port.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    port.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 16 << 20)
    port.bind((name, 0))
    return port


left, right = open_interface(sys.argv[1]), open_interface(sys.argv[2])
delay = int(sys.argv[3]) / 2000
in_flight = collections.deque()
while True:
    timeout = max(0, in_flight[0][0] - time.monotonic()) if in_flight else None
    for source in select.select([left, right], [], [], timeout)[0]:
        frame, (_, _, packet_type, _, _) = source.recvfrom(128 << 10)
        if packet_type != socket.PACKET_OUTGOING:
            in_flight.append((time.monotonic() + delay, right if source is left else left, frame))
    while in_flight and in_flight[0][0] <= time.monotonic():
        _, destination, frame = in_flight.popleft()
        destination.send(frame)
