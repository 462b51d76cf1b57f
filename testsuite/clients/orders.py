"""The Python package with its defaults, behind the command line of clients/examples."""

import os
import sys
import uuid
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "clients/python/src"))
from idemd import Executor, digest

once = Executor([f"redis://{node}" for node in os.environ["IDEMD_NODES"].split(",")], prefix="payments:")
for line in sys.stdin:
    order, amount = line.split()
    receipt = once.run_once(order, lambda: print("charged", order) or uuid.uuid4().hex, fingerprint=digest(amount))
    print(order, receipt, flush=True)
