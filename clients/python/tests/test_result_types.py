"""Values that are not JSON: `result_type`, the annotation of a task, and the static types."""

import enum
import os
import pickle
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Literal, TypedDict
from uuid import UUID

import pydantic
import pytest
from support import ROOT, example, never

import idemd
from idemd import Completed, Executor, InvalidError, MemoryStore

if TYPE_CHECKING:
    from shop import Order

Currency = enum.Enum("Currency", {"EUR": "eur"})


@dataclass
class Receipt:
    id: UUID
    total: Decimal
    currency: Currency
    signature: bytes


class Charge(pydantic.BaseModel, strict=True):
    created_at: datetime = pydantic.Field(validation_alias="created", serialization_alias="createdAt")
    total: Decimal


class Totals(TypedDict):
    cents: list[int]
    state: Literal["paid"] | None


class SdkObject:
    pass


RECEIPT = Receipt(UUID(int=1), Decimal("12.50"), Currency.EUR, b"\xff")
CHARGE = Charge(created=datetime(2030, 1, 2, tzinfo=UTC), total=Decimal("0.10"))


@pytest.mark.parametrize(
    ("result_type", "value"),
    [
        (Receipt, RECEIPT),
        (Charge, CHARGE),
        (Decimal, Decimal(f"1.{'0' * 40}10")),
        (list[Receipt | None], [RECEIPT, None]),
        (dict[int, tuple[str, Charge]], {1: ("a", CHARGE)}),
    ],
)
def test_the_first_value_and_the_replay_have_the_type(executor, result_type, value):
    once = executor(MemoryStore())
    for work in (lambda: value, never):
        found = once.run_once("k", work, result_type=result_type)
        assert (found, type(found)) == (value, type(value))


def test_a_step_has_its_own_type_also_for_its_resolver():
    store = MemoryStore()
    once = Executor(store, prefix="t:", resumable=True)

    def work(op, charge):
        receipt = op.step("s", charge, result_type=Receipt, resolve_abandoned=lambda *_: Completed(RECEIPT))
        assert op.step("json", lambda: "1") == "1"
        return receipt.total

    with pytest.raises(ZeroDivisionError):
        once.run_operation("k", lambda op: work(op, lambda: 1 / 0), result_type=Decimal)
    store.advance(60)
    assert once.run_operation("k", lambda op: work(op, never), result_type=Decimal) == Decimal("12.50")


def test_a_task_uses_its_return_annotation_through_other_decorators():
    runs = []

    def traced(function):
        return wraps(function)(lambda order: runs.append(order) or function(order))

    @Executor(MemoryStore(), prefix="t:").task("{order}")
    @traced
    def charge(order: "Order") -> "list[Receipt]":
        return [RECEIPT]

    assert ([charge(1), charge(1)], runs) == ([[RECEIPT]] * 2, [1])


@pytest.mark.parametrize("result_type", [SdkObject, list[SdkObject], Callable[[], int], "Order"])
def test_an_unsupported_type_is_refused_before_begin(proxy, result_type):
    def charge(order) -> result_type:
        never()

    once = Executor(proxy.url, prefix="t:")
    for call in (lambda: once.run_once("k", never, result_type=result_type), lambda: once.task("{order}")(charge)(1)):
        with pytest.raises(InvalidError, match="type"):
            call()
    assert proxy.actions == []
    with pytest.raises(InvalidError, match="step 's'"):
        once.run_operation("k", lambda op: op.step("s", never, result_type=result_type))
    assert proxy.actions == ["BEGIN"]


def test_only_a_type_beyond_json_needs_pydantic(monkeypatch):
    def task(annotation):
        def charge(order) -> annotation:
            return None

        return Executor(MemoryStore(), prefix="t:").task("{order}")(charge)

    monkeypatch.setitem(sys.modules, "pydantic", None)
    for annotation in (None, dict, dict[str, int] | None, Totals, idemd.Json):
        assert task(annotation)(1) is None
        assert Executor(MemoryStore(), prefix="t:").run_once("k", lambda: None, result_type=annotation) is None
    with pytest.raises(InvalidError, match=r"install idemd\[types\]"):
        task(set[Receipt])(1)


def test_an_own_codec_converts_every_type():
    once = Executor(MemoryStore(), prefix="t:", codec=pickle)
    assert isinstance(once.run_once("k", SdkObject, result_type=SdkObject), SdkObject)


def test_the_readme(server):
    for _ in range(2):
        exec(example("receipts.py", server.url), module := {"__name__": __name__})
        assert module["receipt"] == module["Receipt"]("ch_1", Decimal("12.50"))


def test_the_static_types_admit_only_json_without_a_result_type(tmp_path):
    # mypy would need many seconds for the dependencies, so it gets only the package.
    code = "import os, sys; from mypy.main import main; os.environ.pop('PYTHONPATH'); main(args=sys.argv[1:])"
    options = ["--strict", "--no-site-packages", "--follow-imports=silent", "--cache-dir", os.devnull]
    command = [sys.executable, "-c", code, *options, Path(__file__).with_name("typed_calls.py")]
    subprocess.run(command, cwd=tmp_path, env=os.environ | {"MYPYPATH": str(ROOT / "clients/python/src")}, check=True)
