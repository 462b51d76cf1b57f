"""The recipe for SMTP in docs/guides/messages.md, against a server that answers one step with a chosen reply."""

import smtplib
import socket
import threading
from contextlib import suppress
from email.message import EmailMessage

import pytest
from support import example

from idemd import NoEffect

USUAL = {"greeting": "220 hello", "DATA": "354 go on"}


def serve(listener, faults):
    """The step `.` is the end of the mail. The reply `None` closes the connection."""
    connection, _ = listener.accept()
    with connection, connection.makefile("rb") as lines, suppress(OSError):
        step = "greeting"
        while step and (reply := faults.get(step, USUAL.get(step, "250 ok"))):
            connection.sendall(f"{reply}\r\n".encode())
            if reply.startswith("354"):
                step = next(line for line in lines if line == b".\r\n")[:1].decode()
            else:
                step = lines.readline()[:4].decode().upper()


def send(faults):
    message = EmailMessage()
    message["From"], message["To"] = "shop@example.com", "ada@example.com"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, args=[listener, faults], daemon=True).start()
        address = f'"127.0.0.1", {listener.getsockname()[1]}, "client"'
        exec(example("mail.py", "", page="docs/guides/messages.md").replace('"localhost", 25', address), module := {})
        return module["send_mail"](message)


@pytest.mark.parametrize("step", ["greeting", "MAIL", "RCPT", "DATA", "."])
@pytest.mark.parametrize(
    "reply",
    [
        "421 4.3.2 Service not available",
        "450 4.1.1 <ada@example.com>: Recipient address rejected: unverified address",
        "451 5.1.1 The two codes disagree",
        "530 5.7.0 Must issue a STARTTLS command first",
        "550 5.1.0 <shpo@example.com>: Sender address rejected: User unknown in local recipient table",
        "550 5.1.8 <shop@exmaple.com>: Sender address rejected: Domain not found",
        "553 5.7.1 <shop@example.com>: Sender address rejected: not logged in",
        "554 5.7.1 <ada@example.com>: Relay access denied",
        "550 No enhanced code",
        "550",
    ],
)
def test_a_refusal_that_can_end_has_no_effect(step, reply):
    with pytest.raises(NoEffect):
        send({step: reply})


@pytest.mark.parametrize(
    ("step", "reply"),
    [
        ("RCPT", "550 5.1.1 <ada@example.com>: Recipient address rejected: User unknown in local recipient table"),
        ("RCPT", "501 5.1.3 Bad recipient address syntax"),
        ("RCPT", "556 5.1.10 <ada@example.com>: Recipient address rejected: Domain does not accept mail (nullMX)"),
        ("RCPT", "550-5.1.1 The first line\r\n550 5.1.1 The second line"),
        ("MAIL", "552 5.3.4 Message size exceeds file system imposed limit"),
        (".", "552 5.3.4 Message file too big"),
        (".", "550 5.1.1 No such user"),
    ],
)
def test_a_refusal_of_the_recipient_or_the_mail_is_a_result(step, reply):
    assert send({step: reply}) == f"rejected with {reply[4:].split()[0]}"


def test_an_unknown_address_before_the_recipient_is_the_sender():
    with pytest.raises(NoEffect):
        send({"MAIL": "550 5.1.1 No such user"})


@pytest.mark.parametrize("step", ["greeting", "EHLO", "MAIL", "RCPT", "DATA"])
def test_a_hang_up_before_the_text_has_no_effect(step):
    with pytest.raises(NoEffect):
        send({step: None})


def test_only_the_reply_to_the_mail_shows_that_it_was_sent():
    assert send({}) == "sent"
    with pytest.raises(OSError, match="closed"):
        send({".": None})
    with pytest.raises(smtplib.SMTPDataError):
        send({".": "unreadable"})
    # smtplib makes up the code 500 for this reply.
    with pytest.raises(smtplib.SMTPResponseException, match="too long"):
        send({".": "250 " + "x" * 9000})
