"""Checks a covered route through the whole application. This module needs no test framework."""

import json
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from typing import Any, NamedTuple, TypeAlias
from uuid import uuid4

from ._http._policy import REPLAY_HEADER
from ._http._problems import KEY_HEADER, Problem
from ._runtime import Asyncio, Blocking, Runtime

__all__ = ["assert_idempotent", "assert_idempotent_async"]

Send: TypeAlias = Callable[[dict[str, str]], Any]

_OUTER_FILTER = "a middleware or decorator outside the adapter may need a value that only the handler sets"


def assert_idempotent(
    send: Send,
    effects: Callable[[], int],
    *,
    ignore: Collection[str] = (),
    revoke: Callable[[], object] | None = None,
    key_header: str = KEY_HEADER,
    replay_header: str = REPLAY_HEADER,
    key: str | None = None,
) -> None:
    """Sends one request twice, and requires one run and an equal replay. Raises `AssertionError`.

    Args:
        send: Gets the header with the key, sends the request, and returns the response of a test client or of httpx.
        effects: Returns how often the handler has taken effect so far, such as the number of charges.
        ignore: The names of JSON fields that may differ in a replay, at any depth.
        revoke: Withdraws the caller's permission. The same request must then get 401, 403, 404 or a redirect.
        key_header: As in the policy.
        replay_header: As in the policy.
        key: An unused key, if the policy needs a certain form. The default is a random UUID.
    """
    Blocking.run(_check(Blocking(), send, effects, ignore, revoke, key_header, replay_header, key))


async def assert_idempotent_async(
    send: Send,
    effects: Callable[[], int | Awaitable[int]],
    *,
    ignore: Collection[str] = (),
    revoke: Callable[[], object] | None = None,
    key_header: str = KEY_HEADER,
    replay_header: str = REPLAY_HEADER,
    key: str | None = None,
) -> None:
    """Like `assert_idempotent`. The functions may be async."""
    await _check(Asyncio(), send, effects, ignore, revoke, key_header, replay_header, key)


class _Reply(NamedTuple):
    status: int
    is_replay: bool
    body: Any
    """JSON without the ignored fields, or bytes."""

    def __str__(self) -> str:
        return f"{self.status} {self.body!r}"


async def _check(
    runtime: Runtime,
    send: Send,
    effects: Callable[[], Any],
    ignore: Collection[str],
    revoke: Callable[[], object] | None,
    key_header: str,
    replay_header: str,
    key: str | None,
) -> None:
    key = key or str(uuid4())
    ignored = {ignore} if isinstance(ignore, str) else set(ignore)

    async def request() -> _Reply:
        response = await runtime.call(partial(send, {key_header: key}))
        return _Reply(response.status_code, replay_header in response.headers, _read(response, ignored))

    before = await runtime.call(effects)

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
    _require(await runs() == 1, "the handler ran twice; the route is not covered, or the policy freed the key")
    _require(not _is_refusal(second, key_header), f"the first response was {first}, but the adapter refused {second}")
    _require(
        (second.status, second.body) == (first.status, first.body),
        f"the first response was {first}, but the second one is {second}; {_OUTER_FILTER}",
    )
    _require(second.is_replay, f"the second response lacks {replay_header}; the route is not covered, or it is removed")
    if revoke:
        await runtime.call(revoke)
        third = await request()
        _require(
            third.status in (302, 303, 401, 403, 404) and not third.is_replay and await runs() == 1,
            f"after revoke, the caller got {third}; authorization may be inside the adapter, so move it outside",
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
