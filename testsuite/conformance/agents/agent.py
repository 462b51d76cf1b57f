"""The agent of the Python package: `agent.py blocking|asyncio`. ../README.md has the protocol.

Both modes share the coroutines. In blocking mode they never suspend, and each request has a thread.
"""

import asyncio
import inspect
import json
import logging
import math
import os
import queue
import sys
import threading
import time
import traceback
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "clients/python/src"))
import idemd  # noqa: E402

BLOCKING = {"blocking": True, "asyncio": False}[sys.argv[1]]
TLS_OPTIONS = {"ca": "ssl_ca_certs", "cert": "ssl_certfile", "key": "ssl_keyfile"}
ERROR_FIELDS = ("key", "value", "forgotten")
executors, refusals, requests, printing = {}, {}, {}, threading.Lock()
outcomes = defaultdict(list)


class WorkError(Exception):
    pass


class RefusedError(Exception):
    pass


NO_EFFECT_FOR = {None: [], "refused": [RefusedError], "everything": [Exception]}


def native(function):
    """Returns a coroutine function in the form that the mode's executor takes."""

    def blocking(*args):
        try:
            function(*args).send(None)
        except StopIteration as stop:
            return stop.value

    return blocking if BLOCKING else function


async def awaited(value):
    return await value if inspect.isawaitable(value) else value


def options(fields, *names):
    """Converts milliseconds to seconds, and drops absent options."""
    given = {name: fields[name] for name in names or fields if fields.get(name) is not None}
    return {name.removesuffix("_ms"): value / 1000 if name.endswith("_ms") else value for name, value in given.items()}


def describe(error):
    kind = error.kind if isinstance(error, idemd.IdemError) else "work"
    fields = {name: getattr(error, name) for name in ERROR_FIELDS if getattr(error, name, None) is not None}
    if isinstance(error, idemd.PendingError):
        fields["retry_after_ms"] = round(1000 * error.retry_after)
    message = "".join(traceback.format_exception(error, limit=0))
    return {"kind": kind, "retryable": idemd.is_retryable(error), "message": message, **fields}


class Request:
    def __init__(self, fields):
        self.fields = fields
        self.instructions = queue.SimpleQueue() if BLOCKING else asyncio.Queue()
        self.operation = None

    def print(self, event, **fields):
        line = json.dumps({"id": self.fields["id"], "event": event, **fields})
        with printing:
            print(line, flush=True)

    async def serve(self):
        try:
            await getattr(self, self.fields["do"])(**self.fields)
        except Exception as error:
            self.print("error", **describe(error))
        del requests[self.fields["id"]]

    async def open(self, id, store, **fields):
        urls = store["urls"][0] if store["kind"] == "server" else store["urls"]
        tls = {TLS_OPTIONS[name]: path for name, path in options(store.get("tls") or {}).items()}
        store = idemd.Store(urls, shards=store["kind"] == "shards", **options(store, "deployment", "timeout_ms"), **tls)
        given = options(fields.get("options") or {})
        if given.pop("repeat_unlimited", False):
            given["repeat_for"] = math.inf
        executors[id] = (idemd.Executor if BLOCKING else idemd.AsyncExecutor)(store, on_outcome=outcomes[id].append, **given)
        refusals[id] = RefusedError("the provider refused the request")
        self.print("opened")

    async def idle(self, executor, **_):
        await awaited(executors[executor].idle())
        self.print("idle")

    async def count(self, executor, outcome, **_):
        self.print("count", value=outcomes[executor].count(outcome))

    async def sweep(self, executor, name, **_):
        reports = executors[executor].sweep(name, native(self.resolve))
        if BLOCKING:
            for swept in reports:
                self.report(swept)
        else:
            async for swept in reports:
                self.report(swept)
        self.print("done")

    def report(self, swept):
        details = {"value": swept.value} if swept.outcome == "completed" else {}
        if swept.error:
            details["message"] = describe(swept.error)["message"]
        self.print("swept", key=swept.key, note=swept.note, outcome=swept.outcome, **details)

    async def digest(self, value, **_):
        self.print("digest", value=idemd.digest(value))

    async def run(self, executor, key, operation=False, value_only=False, **fields):
        method = f"{'run' if value_only else 'execute'}_{'operation' if operation else 'once'}"
        call = getattr(executors[executor], method)
        given = options(fields, "fingerprint", "retention_ms", "created_at_ms", "name", "note")
        given["no_effect_for"] = NO_EFFECT_FOR[fields.get("no_effect_for")]
        if fields.get("resolver"):
            given["resolve_abandoned"] = native(self.resolve)
        outcome = await awaited(call(key, native(self.work), **given))
        if value_only:
            self.print("value", value=outcome)
        elif isinstance(outcome, idemd.Abandoned):
            self.print("abandoned", owner=outcome.owner.decode(), forgotten=outcome.forgotten)
        else:
            self.print(type(outcome).__name__.lower(), **vars(outcome))

    async def work(self, operation=None):
        self.operation = operation
        self.print("began", **({"key": operation.key, "fence": str(operation.fence)} if operation else {}))
        while True:
            instruction = await self.next()
            time.sleep((instruction.get("block_ms") or 0) / 1000)
            match instruction:
                case {"do": "return"}:
                    return instruction.get("value")
                case {"do": "fail"}:
                    raise WorkError("the work failed")
                case {"do": "refuse"}:
                    await self.refuse()
                case {"do": "nest", "key": key}:
                    listed = NO_EFFECT_FOR["refused" if instruction.get("is_listed") else None]
                    executor = executors[self.fields["executor"]]
                    await awaited(executor.run_once(key, native(self.refuse), no_effect_for=listed))
                case {"do": "no_effect"}:
                    raise idemd.NoEffect("the work had no effect")
                case {"do": "derive", "name": name}:
                    self.print("derived", value=self.operation.derive(name))

    async def refuse(self):
        raise refusals[self.fields["executor"]]

    async def resolve(self, abandoned):
        operation = {"key": abandoned.key, "derived": abandoned.derive("bank")}
        operation |= {"name": abandoned.name, "note": abandoned.note, "trace_id": abandoned.trace_id}
        if abandoned.created_at:
            operation["created_at_ms"] = round(1000 * abandoned.created_at.timestamp())
        self.print("resolving", owner=abandoned.owner.decode(), forgotten=abandoned.forgotten, **operation)
        decision = await self.next()
        if decision["do"] == "refuse":
            await self.refuse()
        return {"return": idemd.Completed(decision.get("value")), "run_again": idemd.RunAgain()}.get(decision["do"])

    async def next(self):
        """Waits for an instruction, or for the signal of a lost hold."""
        try:
            while BLOCKING:
                with suppress(queue.Empty):
                    return self.instructions.get(timeout=self.operation and 0.005)
                self.operation.check()
            return await self.instructions.get()
        except (asyncio.CancelledError, idemd.HoldLostError):
            self.print("signalled")
            raise


def dispatch(fields):
    if fields["do"] in ("open", "run", "sweep", "count", "idle", "digest"):
        request = requests[fields["id"]] = Request(fields)
        if BLOCKING:
            threading.Thread(target=native(request.serve)).start()
        else:
            request.task = loop.create_task(request.serve())
    elif request := requests.get(fields["id"]):
        request.instructions.put_nowait(fields)


logging.basicConfig()
loop = asyncio.new_event_loop()
threading.Thread(target=loop.run_forever).start()
try:
    for line in sys.stdin.buffer:
        loop.call_soon_threadsafe(dispatch, json.loads(line))
finally:
    # A normal exit would wait for running work and for the confirmer.
    os._exit(0)
