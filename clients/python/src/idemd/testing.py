"""Checks a covered route through the whole application. This module needs no test framework."""

import json
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from typing import Any, NamedTuple
from uuid import uuid4

from . import _owner
from ._http._policy import REPLAY_HEADER
from ._http._problems import KEY_HEADER, Problem
from ._memory import MemoryStore
from ._runtime import Asyncio, Blocking, Runtime

__all__ = ["assert_idempotent", "assert_idempotent_async"]

type Send = Callable[[dict[str, str]], Any]

_OUTER_FILTER = "a middleware or decorator outside the adapter may need a value that only the handler sets"
_SECOND_RUN = "the route is repeatable, but a second run of its handler"
_RECIPE = 'See "Make the work safe to repeat" in docs/guides/ask-or-repeat.md'


def assert_idempotent(
    send: Send,
    effects: Callable[[], int],
    store: MemoryStore,
    *,
    ignore: Collection[str] = (),
    revoke: Callable[[], object] | None = None,
    key_header: str = KEY_HEADER,
    replay_header: str = REPLAY_HEADER,
    key: str | None = None,
) -> None:
    """Sends one request twice, and requires one run and an equal replay. Raises `AssertionError`.

    If the route is repeatable, the helper then removes its record and sends the request again. That second run of the
    handler must have no further effect, and must respond with the same body. The helper cannot see a crash between the
    charge and the row: a handler that returns its existing row, but gives the provider no key, passes.
    Put the id of the row into the body or the Location, because only they show a second row.

    Args:
        send: Gets the header with the key, sends the request, and returns the response of a test client or of httpx.
        effects: Returns how often the handler has taken effect so far, such as the number of charges.
        store: The store of the route's policy.
        ignore: The names of JSON fields that may differ in a replay or a second run, at any depth.
        revoke: Withdraws the caller's permission. The same request must then get 401, 403, 404 or a redirect.
        key_header: As in the policy.
        replay_header: As in the policy.
        key: An unused key, if the policy needs a certain form. The default is a random UUID.
    """
    Blocking.run(_check(Blocking(), send, effects, store, ignore, revoke, key_header, replay_header, key))


async def assert_idempotent_async(
    send: Send,
    effects: Callable[[], int | Awaitable[int]],
    store: MemoryStore,
    *,
    ignore: Collection[str] = (),
    revoke: Callable[[], object] | None = None,
    key_header: str = KEY_HEADER,
    replay_header: str = REPLAY_HEADER,
    key: str | None = None,
) -> None:
    """Like `assert_idempotent`. The functions may be async."""
    await _check(Asyncio(), send, effects, store, ignore, revoke, key_header, replay_header, key)


class _Reply(NamedTuple):
    status: int
    is_replay: bool
    body: Any
    """JSON without the ignored fields, or bytes."""
    location: str | None

    def __str__(self) -> str:
        return f"{self.status} {self.body!r}" + (f" at {self.location}" if self.location else "")


async def _check(
    runtime: Runtime,
    send: Send,
    effects: Callable[[], Any],
    store: MemoryStore,
    ignore: Collection[str],
    revoke: Callable[[], object] | None,
    key_header: str,
    replay_header: str,
    key: str | None,
) -> None:
    _require(isinstance(store, MemoryStore), "store must be the MemoryStore of the route's policy")
    key = key or str(uuid4())
    ignored = {ignore} if isinstance(ignore, str) else set(ignore)

    async def request() -> _Reply:
        response = await runtime.call(partial(send, {key_header: key}))
        headers = response.headers
        return _Reply(response.status_code, replay_header in headers, _read(response, ignored), headers.get("Location"))

    before, earlier_records = await runtime.call(effects), store._owners()

    async def runs() -> int:
        return int(await runtime.call(effects) - before)

    first = await request()
    _require(not first.is_replay, "the first response is a replay; use an unused key")
    _require(not _is_refusal(first, key_header), f"the adapter refused the first request: {first}")
    count = await runs()
    _require(count == 1, f"the first request had {count} effects instead of 1; its response is {first}")
    try:
        second = await request()
    except Exception as error:
        raise AssertionError(f"the second request raised {error!r}; {_OUTER_FILTER}") from error
    _require(await runs() == 1, "the handler ran twice; the route is not protected, or the policy freed the key")
    _require(not _is_refusal(second, key_header), f"the first response was {first}, but the adapter refused {second}")
    _require(
        (second.status, second.body) == (first.status, first.body),
        f"the first response was {first}, but the second one is {second}; {_OUTER_FILTER}",
    )
    _require(second.is_replay, f"the retry has no {replay_header}; the route is not protected, or removes it")

    # An executor inside the handler may share the store. Its records are part of what makes a second run safe.
    records = {
        name: owner for name, owner in store._owners().items() if name not in earlier_records and _owner.is_http(owner)
    }
    _require(bool(records), "the route uses another store than the one that was passed; give its policy this store")
    if repeatable := [name for name, owner in records.items() if _owner.is_repeatable(owner)]:
        for name in repeatable:
            store._remove(name)
        await _check_second_run(request, runs, first)

    if revoke:
        await runtime.call(revoke)
        third = await request()
        _require(
            third.status in (302, 303, 401, 403, 404) and not third.is_replay and await runs() == 1,
            f"after revoke, the caller got {third}; authorization may be inside the adapter, so move it outside",
        )


async def _check_second_run(
    request: Callable[[], Awaitable[_Reply]], runs: Callable[[], Awaitable[int]], first: _Reply
) -> None:
    keep_the_row = f"Keep the row under the derived id, and build the response from that row. {_RECIPE}"
    second: _Reply | Exception
    try:
        second = await request()
    except Exception as error:
        # A test client raises the handler's error, such as the violation of a unique column.
        second = error
    _require(
        await runs() == 1,
        f"{_SECOND_RUN} had another effect. "
        f"Give the provider the derived id as its idempotency key, and write rows under that id. {_RECIPE}",
    )
    if isinstance(second, Exception):
        raise AssertionError(f"{_SECOND_RUN} raised {second!r}. {keep_the_row}") from second
    # A handler may answer 200 without a Location for an existing row, and 201 for a new one.
    _require(
        (second.status // 100, second.body) == (first.status // 100, first.body)
        and second.location in (None, first.location),
        f"{_SECOND_RUN} responded with {second} instead of {first}. {keep_the_row}",
    )


def _require(condition: bool, failure: str) -> None:
    """`python -O` would remove an `assert` statement."""
    if not condition:
        raise AssertionError(failure)


def _read(response: Any, ignored: set[str]) -> Any:
    if hasattr(response, "get_data"):  # Flask
        body = response.get_data()
    else:  # Django's `getvalue` also reads a stream.
        body = response.getvalue() if hasattr(response, "getvalue") else response.content
    try:
        return json.loads(body, object_pairs_hook=lambda pairs: {k: v for k, v in pairs if k not in ignored})
    except ValueError:
        return body


def _is_refusal(reply: _Reply, key_header: str) -> bool:
    details = [each.detail.replace(KEY_HEADER, key_header) for each in Problem]
    return isinstance(reply.body, dict) and reply.body.get("detail") in details
