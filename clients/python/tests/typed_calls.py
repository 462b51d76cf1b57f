"""test_result_types.py runs mypy on this file. Strict mode also reports each `type: ignore` that is not needed."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Any, assert_type

from idemd import AsyncExecutor, Completed, Executor, Operation, Outcome, Swept, digest


@dataclass
class Receipt:
    cents: int


def charge() -> Receipt:
    return Receipt(5)


def with_operation(op: Operation) -> Receipt:
    return Receipt(op.fence)


def totals() -> dict[str, int]:
    return {}


def notify() -> None:
    pass


def blocking(once: Executor, rows: list[dict[str, Any]], found: Receipt | None) -> None:
    assert_type(once.run_once("k", totals), dict[str, int])
    assert_type(once.run_once("k", notify), None)
    assert_type(once.run_once("k", lambda: rows), list[dict[str, Any]])
    assert_type(once.execute_operation("k", lambda _: totals()), Outcome[dict[str, int]])
    once.run_once("k", lambda: {"id": "a", "cents": 5, "tags": [1, None]}, digest(["visa", 5]))
    assert_type(once.run_once("k", charge, result_type=Receipt), Receipt)
    assert_type(once.run_once("k", lambda: found, result_type=Receipt | None), Receipt | None)
    assert_type(once.run_operation("k", lambda _: charge(), result_type=Receipt), Receipt)
    assert_type(once.task("{order}")(charge)(), Receipt)
    once.run_once("k", charge)  # type: ignore[type-var]
    once.run_once("k", lambda: {"total": Decimal(1)})  # type: ignore[type-var]
    once.execute_operation("k", lambda _: [charge()])  # type: ignore[type-var]
    assert_type(once.run_once("k", notify, resolve_abandoned=lambda old: Completed(old.key), no_effect_for=[]), None)
    assert_type(once.task("{order}", no_effect_for=[KeyError], operation=True)(with_operation)(), Receipt)
    once.run_once("k", notify, resolver=None)  # type: ignore[call-overload]
    once.run_once("k", notify, no_effect_for=KeyError)  # type: ignore[call-overload]
    once.task("{order}", hold="60")  # type: ignore[call-overload]
    once.task("{order}", fingerprint=None, name="charge", note=lambda order: None)
    once.run_once("k", notify, name="mail", note="order 17")
    assert_type(list(once.sweep("mail", lambda old: Completed(old.note), repeat_for=60)), list[Swept])
    digest(charge())  # type: ignore[arg-type]


async def with_asyncio(once: AsyncExecutor) -> None:
    async def receipt() -> Receipt:
        return charge()

    async def fenced(op: Operation) -> Receipt:
        return Receipt(op.fence)

    async def name() -> str:
        return ""

    assert_type(await once.run_once("k", name), str)
    assert_type(await once.run_operation("k", fenced, result_type=Receipt), Receipt)
    assert_type([each async for each in once.sweep("mail", lambda _: None)], list[Swept])
    await once.run_once("k", receipt)  # type: ignore[type-var]
    await once.run_operation("k", fenced)  # type: ignore[type-var]
