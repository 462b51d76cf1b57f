"""Runs the guides' code blocks, and the processes around them."""

import importlib
import os
import re
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from support import PATIENCE, ROOT, example

DAY = 86_400


def save(page, block, server, redis_url=""):
    """Writes a code block into the test's directory. The first word of its title is the file's name."""
    Path(block.split()[0]).write_text(example(block, server.url, redis_url, page=f"docs/guides/{page}"))


def save_script(page, name):
    """Writes a code block in any language into the test's directory. Its first line is a comment with the file's name."""
    text = (ROOT / "docs/guides" / page).read_text()
    Path(name).write_text(re.search(rf"^(?:#|//) {re.escape(name)}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)[1])


def replace_once(file, old, new):
    code = Path(file).read_text()
    assert code.count(old) == 1, f"{file} must contain {old} once"
    Path(file).write_text(code.replace(old, new))


def load(name):
    """Imports a saved block anew, so that it has its own connections, like another worker."""
    for file in Path().glob("*.py"):
        sys.modules.pop(file.stem, None)
    importlib.invalidate_caches()
    return importlib.import_module(name)


@contextmanager
def running(*command, stop=signal.SIGKILL, **options):
    process = subprocess.Popen(map(str, command), start_new_session=True, **options)
    try:
        yield process
    finally:
        if process.poll() is None:
            os.killpg(process.pid, stop)
        process.wait(PATIENCE)


def run_until_killed(moment, *arguments):
    """Runs Python until the provider kills it."""
    worker = subprocess.run([sys.executable, *arguments], env=os.environ | {"KILL_AT": moment}, timeout=PATIENCE)
    assert worker.returncode == -signal.SIGKILL
