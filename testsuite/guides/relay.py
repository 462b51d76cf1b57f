"""A proxy that cuts one connection. Unlike `support.Proxy`, it keeps a connection's state, such as WATCH and MULTI."""

import select
import socket
import threading
from contextlib import suppress


class Relay:
    """The first time that a client sends `command`, waits for the reply, calls `action`, and closes the connection."""

    def __init__(self, server, command, action, *, delivers_reply=False):
        self.has_cut = False
        self._address = ("127.0.0.1", server.port)
        self._command, self._action, self._delivers_reply = command.encode(), action, delivers_reply
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self.url = f"redis://127.0.0.1:{self.port}"
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self):
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=[self._listener.accept()[0]], daemon=True).start()

    def _serve(self, client):
        with client, socket.create_connection(self._address) as server, suppress(OSError):
            while True:
                source = select.select([client, server], [], [])[0][0]
                if not (data := source.recv(65_536)):
                    return
                (server if source is client else client).sendall(data)
                if source is client and self._command in data.upper() and not self.has_cut:
                    self._cut(client, server)
                    return

    def _cut(self, client, server):
        self.has_cut = True
        reply = server.recv(65_536)
        self._action()
        if self._delivers_reply:
            client.sendall(reply)
