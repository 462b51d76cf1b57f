# The scenes of docs/guides/migration.md. test_migration.py runs the page's workers.
# shellcheck shell=bash

idemd_runs() { serve_new 7379 /var/lib/idemd; }

# Order 1001 is charged, and the worker of order 1002 has died.
new_workers_have_charged() {
    python3 - <<'PYTHON'
import os
from idemd import Executor, digest

once = Executor("redis://127.0.0.1:7379", prefix="shop:charge:", retention=7 * 86_400)
once.run_once("1001", lambda: {"receipt": 42, "card_token": "visa", "cents": 2000}, digest(["visa", 2000]))
once.run_once("1002", lambda: os._exit(0), digest(["visa", 500]))
PYTHON
    wait_until prints pending walctl replay /var/lib/idemd --key shop:charge:1002
}
