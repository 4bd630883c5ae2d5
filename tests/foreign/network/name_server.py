"""A mock name server for IPv4 addresses, which can be slow or silent (RFC 1035, section 4)."""

import socket
import struct
import threading

from .hosts import GATEWAY

HEADER_BYTES = 12
QUERY_BYTES_MAX = 512
TYPE_A = CLASS_INTERNET = 1
AUTHORITATIVE_RESPONSE = 0x8580
NO_SUCH_NAME = 3
NAME_OF_QUESTION = 0xC000 + HEADER_BYTES


class NameServer:
    """Answers at `GATEWAY` until the script ends. Its attributes can be changed at any time."""

    def __init__(self) -> None:
        self.records: dict[str, list[str]] = {}
        """The addresses of each full name, which is in lower case and has no final dot."""
        self.delay_seconds = 0.0
        self.silent = False
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind((GATEWAY, 53))
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        while True:
            query, sender = self._socket.recvfrom(QUERY_BYTES_MAX)
            if not self.silent:
                reply = threading.Timer(self.delay_seconds, self._socket.sendto, (self._response(query), sender))
                reply.daemon = True
                reply.start()

    def _response(self, query: bytes) -> bytes:
        labels, end = [], HEADER_BYTES
        while length := query[end]:
            labels.append(query[end + 1 : end + 1 + length].decode().lower())
            end += 1 + length
        (kind,) = struct.unpack_from("!H", query, end + 1)
        known = self.records.get(".".join(labels))
        addresses = known if known and kind == TYPE_A else []
        flags = AUTHORITATIVE_RESPONSE | (0 if known else NO_SUCH_NAME)
        header = query[:2] + struct.pack("!5H", flags, 1, len(addresses), 0, 0)
        record = struct.pack("!3HIH", NAME_OF_QUESTION, TYPE_A, CLASS_INTERNET, 0, 4)
        return header + query[HEADER_BYTES : end + 5] + b"".join(record + socket.inet_aton(it) for it in addresses)
