"""The snippets of the docs that read a person's file, with that file as editors and spreadsheets save it."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from support import PATIENCE, ROOT

from guides import load, replace_once, save_script

MARK = "\ufeff"
UTF_8_FORMS = {
    "no final newline": lambda lines: "\n".join(lines).encode(),
    "CRLF": lambda lines: "\r\n".join([*lines, ""]).encode(),
    "a mark": lambda lines: (MARK + "\r\n".join(lines)).encode(),
    "blank lines": lambda lines: (MARK + "\n\n\r\n".join(["", *lines, ""])).encode(),
}
FORMS = UTF_8_FORMS | {
    "UTF-16LE": lambda lines: (MARK + "\r\n".join([*lines, ""])).encode("utf-16-le"),
    "UTF-16BE": lambda lines: (MARK + "\n".join(lines)).encode("utf-16-be"),
}

KEYS = ["charge:1", "-o'brien \"*\" $HOME ", "charge:Zoë"]
RECEIPT, PLACEHOLDER = b'"ada"', b'{"receipt": null}'


def shell(command, **variables):
    environment = os.environ | variables
    return subprocess.run(
        command, shell=True, check=False, env=environment, capture_output=True, text=True, timeout=PATIENCE
    )


@pytest.fixture
def erase(server):
    """Runs the guide's erasure on a list, and returns its exit code, the lines of its output, and the erased keys."""
    page = (ROOT / "docs/guides/correct-results.md").read_text()
    server.redis.execute_command("ACL", "SETUSER", *re.search(r"^user (editor .*)", page, re.MULTILINE)[1].split())
    for script in ("replace-all.sh", "placeholder.sh"):
        save_script("correct-results.md", script)
    replace_once("replace-all.sh", "127.0.0.1:6379", f"127.0.0.1:{server.port}")

    def begin(key):
        return server.redis.execute_command("IDEM", key, "BEGIN", "f", "o", 600_000)

    def run(listed):
        for key in KEYS:
            server.redis.delete(key)
            begin(key)
            server.redis.execute_command("IDEM", key, "COMPLETE", "f", "o", RECEIPT)
        Path("ada.txt").write_bytes(listed)
        done = shell(re.search(r"^\$ (sh .* ada\.txt.*)", page, re.MULTILINE)[1], REDISCLI_AUTH="CHANGE-editor")
        erased = [key for key in KEYS if begin(key) == [b"completed", PLACEHOLDER]]
        return done.returncode, [line for line in done.stdout.splitlines() if not line.startswith("replaced")], erased

    return run


def test_the_erasure_reads_a_list_in_every_form(erase):
    for name, form in FORMS.items():
        assert erase(form(KEYS)) == (0, ["3 replaced, 0 failed"], KEYS), name


def test_an_erasure_that_misses_a_key_says_so(erase):
    assert erase(b"1\ncharge:1\n") == (1, ["FAILED  1", "1 replaced, 1 failed"], ["charge:1"])
    assert erase(b"\r\n \n") == (1, ["0 replaced, 0 failed"], [])
    assert erase("charge:1\ncharge:Zoë\n".encode("cp1252")) == (1, ["FAILED  cannot read ada.txt as UTF-8"], [])


def test_the_users_program_cannot_swallow_the_list(erase):
    replace_once("placeholder.sh", "printf", "cat > /dev/null; printf")
    assert erase("\n".join(KEYS).encode()) == (0, ["3 replaced, 0 failed"], KEYS)


@pytest.mark.parametrize("form", UTF_8_FORMS)
def test_a_campaign_has_the_same_keys(form):
    save_script("batches.md", "shop.py")
    Path("list.txt").write_bytes(FORMS[form](["1 ada@example.com", "2 bob@example.com"]))
    assert load("shop").recipients == {"1": "ada@example.com", "2": "bob@example.com"}


@pytest.mark.parametrize("form", UTF_8_FORMS)
def test_the_tutorials_application_reads_the_same_password(form):
    reader = re.search(r"password=(Path.*),", (ROOT / "docs/tutorials/deployment.md").read_text())[1]
    Path("payments.password").write_bytes(FORMS[form](["0a1b2c"]))
    assert eval(reader) == "0a1b2c"
