"""The table of docs/guides/messages.md, which says when an HTTP client has certainly sent nothing."""

import re
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from support import PATIENCE, ROOT, free_port

PAGE = (ROOT / "docs/guides/messages.md").read_text()
PROGRAMS = {
    "requests": (
        [sys.executable, "-c"],
        """
import sys, requests, urllib3
try:
    requests.post(sys.argv[1], data="text", {option})
    print("False")
except {error} as error:
    print({condition})
""",
    ),
    "fetch": (
        ["node", "-e"],
        """
fetch(process.argv[1], {{ method: "POST", body: "text", {option} }}).then(
  () => console.log(false),
  (error) => console.log(error instanceof {error} && {condition}),
);
""",
    ),
}


@pytest.fixture(params=PROGRAMS)
def says_nothing_was_sent(request):
    row = re.search(rf"^\| .* `{request.param}` \| `(.*)` \| `(.*)` \| `(.*)` \|$", PAGE, re.MULTILINE)
    interpreter, template = PROGRAMS[request.param]
    program = template.format(option=row[1], error=row[2], condition=row[3])

    def send(port, path):
        printed = subprocess.check_output([*interpreter, program, f"http://127.0.0.1:{port}{path}"], timeout=PATIENCE)
        return {b"true\n": True, b"false\n": False}[printed.lower()]

    return send


class Provider(BaseHTTPRequestHandler):
    """Takes the message, and then hangs up, or redirects to a closed port with the status in the path."""

    def do_POST(self):
        self.server.messages.append(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path != "/hang-up":
            self.send_response(int(self.path[1:]))
            self.send_header("Location", f"http://127.0.0.1:{free_port()}/status")
            self.end_headers()


def test_a_refused_connection_has_sent_nothing(says_nothing_was_sent):
    assert says_nothing_was_sent(free_port(), "/")


@pytest.mark.parametrize("path", ["/hang-up", "/303", "/307"])
def test_a_failure_after_the_provider_has_the_message_proves_nothing(says_nothing_was_sent, path):
    with HTTPServer(("127.0.0.1", 0), Provider) as provider:
        provider.messages = []
        threading.Thread(target=provider.handle_request, daemon=True).start()
        assert not says_nothing_was_sent(provider.server_port, path)
    assert provider.messages == [b"text"]
