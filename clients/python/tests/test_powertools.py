"""AWS Lambda Powertools, with the user and the example of docs/guides/clients.md."""

import re
from types import SimpleNamespace

import pytest
import redis
from aws_lambda_powertools.utilities.idempotency.exceptions import IdempotencyAlreadyInProgressError
from support import ROOT, Server, example, fail, never, until

PAGE = "docs/guides/clients.md"


def test_powertools(tmp_path, request):
    [user] = re.findall(r"^user lambda .*", (ROOT / PAGE).read_text(), re.MULTILINE)
    (tmp_path / "users.acl").write_text(f"user default off\n{user}\nuser tester on >tester ~* +@all\n")
    server = Server(tmp_path / "data", "--users-file", tmp_path / "users.acl", username="tester", password="tester")
    request.addfinalizer(server.stop)
    module = {"__name__": "handler", "URL": server.url.replace("//", "//lambda:CHANGE-lambda@")}
    exec(example("handler.py", "", page=PAGE), module)

    def invoke(order, charge, remaining_ms=60_000):
        module["charge"] = charge
        return module["handler"](
            {"order_id": order}, SimpleNamespace(get_remaining_time_in_millis=lambda: remaining_ms)
        )

    def duplicate(_):
        with pytest.raises(IdempotencyAlreadyInProgressError):
            invoke("a", never)
        return {"receipt": 1}

    assert invoke("a", duplicate) == {"receipt": 1}
    server.stop()
    server.start()
    module["store"].client.connection_pool.disconnect()
    assert invoke("a", never) == {"receipt": 1}
    # The page names these two second runs.
    with pytest.raises(ZeroDivisionError):
        invoke("raises", lambda _: 1 / 0)
    assert invoke("raises", lambda _: 2) == 2
    with pytest.raises(SystemExit):
        invoke("dies", lambda _: fail(SystemExit), remaining_ms=1)
    assert until(lambda: invoke("dies", lambda _: 2), IdempotencyAlreadyInProgressError) == 2
    assert server.redis.execute_command("ACL", "LOG") == []
    with pytest.raises(redis.exceptions.NoPermissionError):
        module["store"].client.delete("payments:1")
