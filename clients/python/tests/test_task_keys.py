"""The keys of `task`: no two operations share one, no operation gets two, and a right key never changes."""

import itertools
from datetime import UTC, date, datetime, timedelta, timezone
from enum import Enum, IntEnum, IntFlag, StrEnum
from functools import partial
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from support import never

from idemd import ConflictError, Executor, InvalidError, MemoryStore, digest

ID = UUID("550e8400-e29b-41d4-a716-446655440000")
DAY = date(2027, 1, 9)
NOON = datetime(2027, 1, 9, 12, tzinfo=UTC)


class Mail(str, Enum):  # noqa: UP042
    WELCOME = "welcome"


class Level(int, Enum):
    HIGH = 3


class Kind(StrEnum):
    WELCOME = "welcome"


class Rank(IntEnum):
    HIGH = 3


class Right(IntFlag):
    PAY = 3


class Name(str):
    pass


class Masked(str):
    def __str__(self):
        return "***"


class Cents(int):
    def __format__(self, spec):
        return f"{self / 100:.2f}"


class ShortId(UUID):
    def __str__(self):
        return self.hex


class LocalDay(date):
    def __str__(self):
        return self.strftime("%d.%m.%Y")


def executor():
    return Executor(MemoryStore(), prefix="t:")


def keys_of(template):
    """Returns a function from the arguments to the key that the work gets."""
    task = executor().task(template, fingerprint=None, operation=True)
    return task(lambda operation, a, b=None, c=None, d=None: operation.key)


@pytest.mark.parametrize(
    ("template", "values"),
    [
        ("{a}-{b}", ("acme", "eu-17")),
        ("{a}-{b}", (17, -5)),
        ("{a}-{b}", (-5, 17)),
        ("{a}-{b}", (ID, ID)),
        ("{a}-{b}", (str(ID), "x-y")),
        ("{a}-{b}-{c}", (1234, DAY, ID)),
        ("{a}-{b:02}-{c:02}-{d}", (2027, 1, 9, 17)),
        ("{a}-{b}-{c}-{d}", (2027, 10, 10, ID)),
        ("{a}-{b}-{c}-{d}", ("2027", "01", "09", str(ID))),
        ("{a:%Y-%m}-{b}", (DAY, "x-y")),
        ("{a}:{b}", (NOON, 17)),
        ("{a}:{b}", (NOON.replace(tzinfo=None, microsecond=5), 17)),
        ("{a}", (NOON.astimezone(ZoneInfo("UTC")),)),
        ("{a}::{b}", ("a:b", ":c")),
        ("x-{a}-x", ("x-x-x",)),
        ("{{{a}}}.{b}", ("a.b\n", "c}.d")),
        ("{a}:{b}:{c}:{d}", (Kind.WELCOME, Rank.HIGH, Right.PAY, Name("ada"))),
        ("{a.value}:{b.name}:{c:d}", (Mail.WELCOME, Level.HIGH, True)),
        ("{a!s:>{b}}", (ID, 40)),
    ],
)
def test_a_right_key_is_that_of_format(template, values):
    assert keys_of(template)(*values) == template.format(**dict(zip("abcd", values, strict=False)))


@pytest.mark.parametrize(
    ("template", "values", "field"),
    [
        ("{a}-{b}", ("acme-eu", "17"), "a"),
        ("{a}::{b}", ("a:", "b"), "a"),
        ("{a}aba{b}", ("ab", "b"), "a"),
        ("{a}:{b}/{c}", ("a", "b/c", "d"), "b"),
        ("{a}0{b}", (10, 1), "a"),
        ("{a}-{b}", ("-", "b"), "a"),
        ("{a}0{b}", (-10, 1), "a"),
    ],
)
def test_a_value_that_hides_the_end_of_its_field_is_refused(template, values, field):
    with pytest.raises(InvalidError, match=f"this value of {field} ends.*key function"):
        keys_of(template)(*values)


@pytest.mark.parametrize("template", ["{a}-{b}-{c}", "{a}--{b}-{c}", "{a}-1-{b}1{c}-"])
@pytest.mark.parametrize("beginning", ["2027", str(DAY)])
def test_no_two_accepted_calls_share_a_key(template, beginning):
    texts = ["1", "-", "-1", "1-", "1-1", "01", "09-1", "01-09", "01-09-1", beginning]
    key_of, owners = keys_of(template), {}
    for values in itertools.product(texts, repeat=3):
        try:
            key = key_of(*values)
        except InvalidError:
            continue
        assert owners.setdefault(key, values) == values
    assert len(owners) > 100


@pytest.mark.parametrize("template", ["{a}{b}", "x{a}:{b:03}{c}", "{a!r}", "{a}:{b!a}"])
def test_a_template_without_a_separator_or_with_a_repr_is_refused_at_once(template):
    with pytest.raises(InvalidError, match="key function"):
        executor().task(template)


@pytest.mark.parametrize("template", ["{a}", "17:{a}", "{a}:17"])
@pytest.mark.parametrize(
    "value",
    [
        Mail.WELCOME,
        Level.HIGH,
        True,
        Masked("ada"),
        Cents(1250),
        ShortId(int=1),
        LocalDay(2027, 1, 9),
        NOON.astimezone(timezone(timedelta(hours=1))),
    ],
)
def test_a_value_whose_text_differs_from_an_equal_one_is_refused(template, value):
    with pytest.raises(InvalidError, match=r"a in the key .* an equal value.*key function"):
        executor().task(template)(lambda a: never())(value)


def test_a_format_that_the_value_lacks_is_not_retried():
    with pytest.raises(InvalidError, match="lacks the format '%Y'"):
        keys_of("{a:%Y}")(str(DAY))


def test_a_key_function_keeps_the_key_of_a_refused_template():
    once = executor()
    once.run_once("acme-eu-Mail.WELCOME", lambda: "sent before the upgrade")
    task = once.task(lambda tenant, kind: f"{tenant}-{kind}", fingerprint=None)(lambda tenant, kind: never())
    assert task("acme-eu", Mail.WELCOME) == "sent before the upgrade"


@pytest.mark.parametrize(
    ("key", "work", "omitted"),
    [
        ("{order}", lambda order, cents: 1, "cents"),
        ("{order}", lambda order, *, cents=5: 1, "cents"),
        ("{order}", lambda order, *items, **options: 1, "items, options"),
        ("{order.id}", lambda order: 1, "order"),
        ("{order[id]}", lambda order: 1, "order"),
        ("{self.id}", lambda self: 1, "self"),
        ("{order}", lambda order, self: 1, "self"),
        ("{order}", lambda self, order, cents: 1, "self, cents"),
        ("{order}", lambda cls, order: 1, "cls"),
        ("{order:08}", lambda order: 1, "order"),
        ("{day:%Y-%m}", lambda day: 1, "day"),
        (lambda order: order, lambda order: 1, "order"),
    ],
)
def test_a_key_that_omits_a_parameter_needs_a_fingerprint_or_none(key, work, omitted):
    once = executor()
    with pytest.raises(InvalidError, match=f"{omitted}, so a call .* fingerprint=None"):
        once.task(key)(work)
    for fingerprint in (None, never):
        once.task(key, fingerprint=fingerprint)(work)


def test_only_a_fingerprint_tells_the_amounts_apart():
    def pay(order, cents):
        return f"charged {cents}"

    checked = executor().task("{order}", fingerprint=lambda order, cents: digest(cents))(pay)
    unchecked = executor().task("{order}", fingerprint=None)(pay)
    assert checked("1", 2000) == unchecked("1", 2000) == unchecked("1", 9000) == "charged 2000"
    with pytest.raises(ConflictError):
        checked("1", 9000)


def test_the_operation_and_a_bound_argument_need_no_fingerprint():
    once = executor()
    assert once.task("c{order}", operation=True)(lambda operation, order: 3)(17) == 3
    assert once.task("d{order}")(partial(lambda cents, order: cents, 4))(17) == 4


def test_two_tasks_cannot_share_a_default_name():
    def process_of(module):
        def process(order):
            return module

        process.__module__ = module
        return process

    once = executor()
    once.task(lambda order: f"charge:{order}", fingerprint=None)(process_of("charges"))
    with pytest.raises(InvalidError, match=r"charges\..* and refunds\..* would share the name"):
        once.task(lambda order: f"refund:{order}", fingerprint=None)(process_of("refunds"))
    assert once.task(lambda order: f"refund:{order}", fingerprint=None, name="r")(process_of("refunds"))(1) == "refunds"
