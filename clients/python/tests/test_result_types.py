"""Values that are not JSON: `result_type`, the annotation of a task, and the static types."""

import enum
import os
import pickle
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest
from support import ROOT, example, never

import idemd
from idemd import Completed, Executor, InvalidError, MemoryStore, PendingError, UndecodableError, UnstorableError

if TYPE_CHECKING:
    from shop import Order

Currency = enum.Enum("Currency", {"EUR": "eur"})
State = enum.StrEnum("State", "PAID")
Level = enum.IntEnum("Level", "LOW")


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


@dataclass
class Approved:
    id: str


@dataclass
class Declined:
    id: str


@dataclass
class Reviewed(Approved):
    reviewer: str


@dataclass(eq=False)
class Money:
    cents: int

    def __post_init__(self):
        self.cents *= 100


@dataclass
class Captured:
    state: str = field(init=False, default="new")


class Login(pydantic.BaseModel):
    note: str = pydantic.Field("", exclude=True)
    secret: pydantic.SecretStr | None = None


class Token(pydantic.BaseModel):
    secret: pydantic.SecretStr


class Revealed(Token):
    @pydantic.field_serializer("secret")
    def reveal(self, secret):
        return secret.get_secret_value()


@dataclass
class Tokens:
    old: Token
    new: Token


class Page[T](pydantic.BaseModel, extra="allow"):
    items: list[T] = []
    _request: object = pydantic.PrivateAttr(default_factory=object)


CAPTURED = Captured()
CAPTURED.state = "captured"


@pytest.mark.parametrize(
    ("result_type", "value"),
    [
        (datetime, datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))),
        (tuple[float, Decimal], (1, 0)),
        (Sequence[Receipt], (RECEIPT,)),
        (dict[UUID, frozenset[Currency]], {UUID(int=1): frozenset(Currency)}),
        (Money, Money(0)),
        (Approved, Approved(State.PAID)),
        (tuple[State, float, set[int]], ["paid", Level.LOW, frozenset(Level)]),
        (tuple[dict[str, int]], (Counter([State.PAID]),)),
        (Login, Login()),
        (Revealed, Revealed(secret="a")),
        (Page[Charge], Page(items=[CHARGE], cursor="a")),
        (Page[Receipt], Page[Receipt]()),
    ],
)
def test_an_ordinary_value_counts_as_unchanged(result_type, value):
    assert Executor(MemoryStore(), prefix="t:").execute_once("k", lambda: value, result_type=result_type).stored


@pytest.mark.parametrize(
    ("result_type", "value", "text"),
    [
        (Approved | Declined, Declined("1"), "from Declined to Approved.*Literal"),
        (dict[str, list[Approved]], {"a": [Reviewed("1", "ada")]}, r"value\['a'\]\[0\] would change from Reviewed"),
        (Money, Money(5), "value.cents .*__post_init__"),
        (Annotated[Decimal, pydantic.AfterValidator(lambda cents: cents / 100)], Decimal(5), "validators"),
        (Captured, CAPTURED, "value.state"),
        (Login, Login(note="a"), "value.note"),
        (Login, Login(secret="a"), "value.secret"),
        (Page, Page(fee=Decimal(1)), "from Decimal to str"),
        (Approved, Approved(Currency.EUR), "from Currency to str"),
        (State | enum.StrEnum("Refund", "PAID"), enum.StrEnum("Other", "PAID").PAID, "from Other to State"),
        (dict[Any, Decimal], {1: Decimal(1)}, "other contents"),
    ],
)
def test_a_value_that_would_change_is_not_stored(result_type, value, text):
    store = MemoryStore()
    once = Executor(store, prefix="t:")

    def charge(order) -> result_type:
        return value

    def refused(call):
        with pytest.raises(UnstorableError, match=text) as raised:
            call()
        assert raised.value.value is value

    refused(lambda: once.run_once("k", lambda: value, result_type=result_type))
    with pytest.raises(PendingError):
        once.run_once("k", never)
    refused(lambda: once.task("{order}")(charge)(1))
    refused(lambda: once.run_operation("op", lambda _: value, result_type=result_type))
    store.advance(60)
    refused(lambda: once.run_once("k", never, result_type=result_type, resolve_abandoned=lambda _: Completed(value)))


def test_each_call_has_its_own_type_also_for_the_resolver():
    store = MemoryStore()
    once = Executor(store, prefix="t:")
    with pytest.raises(ZeroDivisionError):
        once.run_once("k", lambda: 1 / 0, result_type=Receipt)
    store.advance(60)
    receipt = once.run_once("k", never, result_type=Receipt, resolve_abandoned=lambda _: Completed(RECEIPT))
    assert once.run_once("json", lambda: "1") == "1"
    assert once.run_operation("total", lambda _: receipt.total, result_type=Decimal) == Decimal("12.50")


def test_a_task_uses_its_return_annotation_through_other_decorators():
    runs = []

    def traced(function):
        return wraps(function)(lambda order: runs.append(order) or function(order))

    @Executor(MemoryStore(), prefix="t:").task("{order}")
    @traced
    def charge(order: "Order") -> "list[Receipt]":  # noqa: UP037
        return [RECEIPT]

    assert ([charge(1), charge(1)], runs) == ([[RECEIPT]] * 2, [1])


def test_unquoted_annotations_may_name_a_later_class_or_one_for_the_type_checker():
    once = Executor(MemoryStore(), prefix="t:")

    @once.task("charge:{order}")
    def charge(order: Order) -> list[Later]:
        return [Later(order)]

    @once.task("fetch:{order}")
    def fetch(order) -> Order:
        never()

    @dataclass
    class Later:
        order: int

    assert charge(1) == charge(1) == [Later(1)]
    with pytest.raises(InvalidError, match="cannot be evaluated"):
        fetch(1)


@pytest.mark.parametrize(
    "result_type", [SdkObject, list[SdkObject], Callable[[], int], "Order", Token, Tokens, pydantic.SecretBytes]
)
def test_an_unsupported_type_is_refused_before_begin(proxy, result_type):
    def charge(order) -> result_type:
        never()

    once = Executor(proxy.url, prefix="t:")
    for call in (lambda: once.run_once("k", never, result_type=result_type), lambda: once.task("{order}")(charge)(1)):
        with pytest.raises(InvalidError, match="type"):
            call()
    assert proxy.actions == []


@dataclass
class Verdict:
    id: str
    refused: bool = False


class VerdictModel(pydantic.BaseModel):
    id: str
    refused: bool = False


class RequiredVerdict(pydantic.BaseModel):
    id: str
    refused: bool


class VerdictDict(TypedDict):
    id: str
    refused: bool


class AliasedModel(pydantic.BaseModel):
    id: str
    refused: bool = pydantic.Field(False, validation_alias=pydantic.AliasChoices("refused", "declined"))


@dataclass
class AliasedVerdict:
    id: str
    refused: Annotated[bool, pydantic.Field(alias="declined")]


def replay(stored, result_type):
    once = Executor(MemoryStore(), prefix="t:")
    once.run_once("k", lambda: stored)
    return once.run_once("k", never, result_type=result_type)


@pytest.mark.parametrize("kind", [Verdict, VerdictModel, RequiredVerdict, VerdictDict])
def test_a_renamed_field_is_undecodable_at_any_depth(kind):
    old = {"id": "secret", "declined": True}
    cases = [(old, kind), ({"a": [None, old]}, dict[str, list[kind | None]])]
    if kind is not VerdictDict:
        cases += [({"items": [old]}, Page[kind]), ([old], pydantic.RootModel[tuple[kind]])]
    for stored, result_type in cases:
        with pytest.raises(UndecodableError, match=r"'declined'.*'refused'") as raised:
            replay(stored, result_type)
        assert "secret" not in str(raised.value)


def test_an_alias_and_an_added_or_a_removed_field_are_harmless():
    for kind in (AliasedModel, AliasedVerdict):
        assert replay({"id": "1", "declined": True, "removed": 1}, kind).refused
    for kind in (Verdict, VerdictModel):
        assert replay([{"id": "1"}, {"id": "1", "refused": False, "removed": 1}], list[kind]) == [kind(id="1")] * 2
    assert replay({"1.50": "1"}, dict[float, Decimal]) == {1.5: 1}
    assert replay({"id": "1", "other": "1"}, VerdictDict | dict[str, str]) == {"id": "1", "other": "1"}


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
