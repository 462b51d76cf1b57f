"""Types the `console` blocks of a page into a real shell, and compares what it prints with what the page shows.

    python3 testsuite/guides/transcript.py docs/guides/replication.md    # the programs must be in the PATH

A page gets one bash on a terminal, in an empty directory. The shell has its own network, so the page's ports and the addresses
10.0.0.1 to 10.0.0.9 are free. It also has its own processes, and an empty /var/lib, /var/backups and /mnt.

In a block:

* `$ ` begins a command, which continues on the next line after a backslash. Its stdout and stderr follow.
* A last line such as `[exit code 2]` states a failure. Without it, the command must succeed.
* A command that ends with `&` stays running, and the test waits until it has printed its lines.
* `[…]` matches any text in a line, and a line `...` matches any lines.
* Times, ids, durations and the other values in `VARYING` may differ. A later command gets the real time, owner or id in place of the
  shown one, and an owner or id that the page shows twice must be the same both times.

Between the blocks:

* A block whose first line is a comment such as `# worker.py` is saved under that name. So is a block after `<!-- file: NAME -->`.
* `<!-- scene: NAME -->` runs that function of `scenes/PAGE.sh` or `scenes/common.sh`. A scene is an event that the page only
  describes, such as the death of a worker.
* Other tests run the block after `<!-- log: … -->` (walctl/tests/runbook.rs) or `<!-- check: … -->` (testsuite/tests/backup).
"""

import os
import pty
import re
import select
import subprocess
import sys
import tempfile
import termios
import time
from dataclasses import dataclass, field
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
PATIENCE_SECONDS = 60

TIME = r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z| UTC)"
UNIX_MS = r"\b\d{13}\b"
# A random id. A hash, which has 64 digits, and a derived UUID are the same in every run, so they must match exactly.
ID = r"\b[0-9a-f]{32}\b"
# The end of a library's owner: its random token, its host and its process id.
OWNER = r"\b[0-9a-f]{32}@[\w.-]+:\d+"
WORKER = r"[\w.-]+ \(pid \d+\)"
VARYING = [
    TIME,
    UNIX_MS,
    OWNER,
    WORKER,
    ID,
    r"\b\w{3}, \d\d \w{3} \d{4} \d\d:\d\d:\d\d GMT",
    r"\b\d+(?:\.\d+)? (?:[KMGT]i)?B\b",
    r"\b\d+(?:\.\d+)? ?(?:ms|s|m|h|d)\b(?: \d+(?:ms|s|m|h)\b)*",
    r"\b(?:lsn[ =]|seconds=)[\d.]*\d",
]

# The shell writes these two characters around the exit code of each command, and around each pair of `stands_for`.
END, PAIR = "\x1e", "\x1f"


class Mismatch(Exception):
    pass


@dataclass
class Command:
    line: int
    text: str
    shown: list = field(default_factory=list)
    code: int = 0


@dataclass
class File:
    name: str
    text: str


def steps(page):
    """Yields the files and the commands of a page's text, in their order."""
    parts = r"^<!-- scene: (?P<scene>\w+) -->$|^(?:<!-- (?P<marker>log|check|file): (?P<name>[^\n]*) -->\n)?```(?P<language>\w*)\n(?P<body>.*?)^```$"
    for part in re.finditer(parts, page, re.MULTILINE | re.DOTALL):
        if part["scene"]:
            yield Command(page.count("\n", 0, part.start()) + 1, f"scene {part['scene']}", ["..."])
        elif part["marker"] == "file":
            yield File(part["name"], part["body"])
        elif part["marker"]:
            continue
        elif part["language"] == "console":
            yield from commands(part["body"], page.count("\n", 0, part.start("body")) + 1)
        elif title := re.match(r"(?:#|//) ([\w-]+\.\w+)\n", part["body"]):
            yield File(title[1], part["body"])


def commands(block, first_line):
    found = []
    for number, line in enumerate(block.splitlines(), first_line):
        if found and found[-1].text.endswith("\\"):
            found[-1].text += "\n" + line
        elif line.startswith("$ "):
            found.append(Command(number, line[2:]))
        elif not found:
            raise Mismatch(f"line {number}: output without a command")
        elif code := re.fullmatch(r"\[exit code (\d+)\]", line):
            found[-1].code = int(code[1])
        else:
            found[-1].shown.append(line)
    return found


def compare(shown, printed):
    """Pairs each time and id in the lines `shown` with its real value. Returns None if the text `printed` differs from them.

    A longer value widens the columns of a table, so the number of spaces does not count. Nor do empty lines at the end.
    """
    pattern, values = "", []
    for line in "\n".join(shown).rstrip().splitlines():
        if line == "...":
            pattern += r"(?:.*\n)*?"
            continue
        for index, piece in enumerate(re.split(f"({'|'.join(VARYING)}|\\[…\\])", " ".join(line.split()))):
            if index % 2 == 0:
                pattern += re.escape(piece)
            elif piece == "[…]":
                pattern += ".*"
            else:
                pattern += "(" + next(kind for kind in VARYING if re.fullmatch(kind, piece)) + ")"
                values.append(piece)
        pattern += r"\n"
    found = re.fullmatch(pattern, "".join(" ".join(line.split()) + "\n" for line in printed.rstrip().splitlines()))
    if not found:
        return None
    return [(value, real) for value, real in zip(values, found.groups(), strict=True) if re.fullmatch(f"{TIME}|{OWNER}|{ID}", value)]


class Shell:
    def __init__(self, directory, scenes):
        self.directory = directory / "home"
        self.directory.mkdir()
        self.real_values = {}
        self.terminal, screen = pty.openpty()
        termios.tcsetwinsize(screen, (50, 160))
        keyboard, self.keys = os.pipe()
        as_root = [] if os.geteuid() == 0 else ["--map-root-user"]
        # A killed `idemd --dev` cannot remove its directory.
        temporary = {"TMPDIR": str(directory)}
        # When the first process of the namespace ends, the kernel kills every server that the page has left running.
        self.process = subprocess.Popen(
            ["unshare", *as_root, "--net", "--mount", "--pid", "--mount-proc", "--kill-child", "bash", HERE / "shell.sh", scenes],
            cwd=self.directory,
            env=os.environ | {"KEYBOARD": str(keyboard), "CLONE": str(ROOT), "TERM": "dumb", "NO_COLOR": "1"} | temporary,
            stdin=subprocess.DEVNULL,
            stdout=screen,
            stderr=screen,
            pass_fds=[keyboard],
        )
        os.close(keyboard)
        os.close(screen)

    def close(self):
        self.process.kill()
        self.process.wait()
        # The servers die a moment later, and write into the directory until then. Each has inherited the other end of this pipe.
        last_reader_is_gone = select.poll()
        last_reader_is_gone.register(self.keys, select.POLLERR)
        last_reader_is_gone.poll(PATIENCE_SECONDS * 1000)
        os.close(self.keys)
        os.close(self.terminal)

    def read(self, deadline):
        """Returns the next bytes on the terminal, or none after the deadline or the end of the shell."""
        try:
            is_ready = select.select([self.terminal], [], [], max(0, deadline - time.monotonic()))[0]
            return os.read(self.terminal, 65_536) if is_ready else b""
        except OSError:
            return b""

    def run(self, command):
        text = re.sub(f"{TIME}|{OWNER}|{ID}", lambda found: self.real_values.get(found[0], found[0]), command.text)
        os.write(self.keys, text.encode() + b"\0")
        deadline = time.monotonic() + PATIENCE_SECONDS
        screen, printed, code = b"", "", None
        while more := self.read(deadline):
            screen += more
            printed, code, pairs = read_screen(screen.decode(errors="replace"))
            if code is None:
                continue
            values = compare(command.shown, printed)
            if values is not None and code == command.code:
                self.remember(values + pairs, command)
                return
            if not text.endswith("&"):
                break
        ending = "[still running]" if code is None else f"[exit code {code}]"
        raise Mismatch(f"line {command.line}: the page shows something else than this:\n$ {text}\n{printed}{ending}{self.logs()}")

    def remember(self, values, command):
        for shown, real in values:
            earlier = self.real_values.get(shown, real)
            if re.fullmatch(f"{OWNER}|{ID}", shown) and earlier != real:
                raise Mismatch(f"line {command.line}: {shown} stands for both {earlier} and {real}")
            self.real_values[shown] = real

    def logs(self):
        """The end of each file to which the page or a scene has sent a program's messages."""
        ends = {log.name: log.read_text(errors="replace").splitlines()[-5:] for log in sorted(self.directory.glob("*.log"))}
        return "".join(f"\n-- {name}\n" + "\n".join(lines) for name, lines in ends.items())


def read_screen(screen):
    """Returns what the programs have printed, the exit code if the command has ended, and the pairs of `stands_for`."""
    ending = re.search(f"{END}(\\d+){END}", screen)
    pair = f"{PAIR}(.*?){PAIR}(.*?){PAIR}"
    # bash reports a killed job at whichever later command it notices it.
    job_report = r"^\S*shell\.sh: line \d+: +\d+ (?:Killed|Terminated).*\n"
    printed = re.sub(f"{END}\\d+{END}|{pair}|\r", "", screen)
    return re.sub(job_report, "", printed, flags=re.MULTILINE), ending and int(ending[1]), re.findall(pair, screen)


def check(page):
    """Raises `Mismatch` at the first command of the file `page` that does not print what the page shows."""
    name = page.parent.name if page.name == "README.md" and page.parent != ROOT else page.stem
    with tempfile.TemporaryDirectory() as directory:
        shell = Shell(Path(directory), HERE / "scenes" / f"{name}.sh")
        try:
            for step in steps(page.read_text()):
                if isinstance(step, File):
                    (shell.directory / step.name).write_text(step.text)
                else:
                    shell.run(step)
        finally:
            shell.close()


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        try:
            check(Path(argument).resolve())
        except Mismatch as mismatch:
            sys.exit(f"{argument}, {mismatch}")
