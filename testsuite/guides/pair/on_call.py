"""An operator who follows only `idemctl status` with both addresses.

The operator also knows what a person sees on a machine: whether it is reachable, whether its server runs, and whether
its disk is lost. The operator remembers having let a primary serve alone, but never knows the roles or the fault, and fails the test at a sentence without a rule.
"""

import json
import re
import shlex
import signal
import tempfile
import time
from pathlib import Path

from support import PATIENCE

from .machines import run

POLL_SECONDS = 0.1


class Operator:
    def __init__(self, machines, shop):
        self.steps = []
        """Each action that has changed something. Reading status is not a step."""
        self.followed = []
        """The kind of each problem that has led to a step."""
        self.merges = []
        """For each merge, the reasons why records could still be missing."""
        self.has_served_alone = None
        """The machine that the operator has let serve without its replica."""
        self._machines = machines
        self._is_merge_needed = False
        self._shop = shop
        self._commands = []
        self._old = None

    def status(self):
        addresses = ",".join(machine.address for machine in self._machines)
        return json.loads(run("idemctl", "status", "--json", addresses, exit_codes=(0, 2)).stdout)

    def primary(self):
        return self._machine(self.wait_for(lambda status: status["primary"])["primary"])

    def wait_for(self, condition, meanwhile=lambda status: None):
        deadline = time.monotonic() + PATIENCE
        while not condition(status := self.status()):
            assert time.monotonic() < deadline, f"after the steps {self.steps}, status still says {status}"
            meanwhile(status)
            time.sleep(POLL_SECONDS)
        return status

    def follow_status(self, until=lambda status: status["health"] == "healthy"):
        self.wait_for(until, self._follow)

    def _follow(self, status):
        """Follows the most severe problem that has commands. The other problems refer to it, or end by themselves."""
        for problem in status["problems"]:
            # The workers' resolvers end an abandoned operation, and this operator keeps the pair.
            is_choice = problem["kind"] in ("abandoned", "noreplicas", "alone")
            if problem["commands"] and problem["severity"] != "notice" and not is_choice:
                steps_before = len(self.steps)
                self._commands = list(problem["commands"])
                if all(self._obey(sentence) for sentence in re.split(r"(?<=[.?]) ", problem["next"])):
                    assert self._commands == [], f"no sentence has led to these commands: {problem}"
                if len(self.steps) > steps_before:
                    self.followed.append(problem["kind"])
                return

    def _obey(self, sentence):
        """Returns whether the operator continues with the next sentence."""
        rules = {
            r"If (\S+) can start with its directory, start it\.": self._start_if_possible,
            r"Otherwise make sure that it stays stopped, and continue here\.": lambda: True,
            r"Has (\S+) served clients without \S+ since the two were last in step\?": self._answer,
            r"It has, for example, .*": lambda: True,
            r"If it has, or if you cannot tell, pause the workers now\.": lambda: True,
            r"If it has not, that is all\.|If the merge gives only the reason own_log, it has not\.": lambda: True,
            r"Otherwise, when it follows, merge OLD into (\S+), and resume the workers as its verdict says\.": self._merge_if_needed,
            r"Leave out --original if OLD is a copy or an image\.": lambda: True,
            r"If that directory is lost, see .*": lambda: True,
            r"The primary has not waited for this replica, .*": lambda: True,
            r"\S+ was promoted, and has no replica yet\.": lambda: True,
            r"Send the address \S+ to (\S+) with REPLICAOF, .*": self._send_address,
            r"Then run status again\.": lambda: True,
            r"Pause the workers\.": self._pause_workers,
            r"(?:Stop|Keep \S+, and stop) (\S+)\.": self._stop,
            r"Promote (\S+) with REPLICAOF NO ONE(?: FORCE)?\.": self._promote,
            r"Start (\S+) empty: .*": self._start_empty,
            r"When it follows, merge OLD into (\S+), and resume the workers as its verdict says\.": self._merge,
            # A replica that has its disk is only slow to answer.
            r"Start the server, or check its network, and keep its directory\.": self._has_lost_a_disk,
            r"Its log says why it has stopped\.|If it has no log, .*|Continue here instead if its disk is lost, .*": lambda: True,
        }
        for pattern, rule in rules.items():
            if found := re.fullmatch(pattern, sentence):
                return rule(*map(self._machine, found.groups()))
        raise AssertionError(f"the operator has no rule for {sentence!r}, with the commands {self._commands}")

    def _machine(self, address):
        [machine] = [machine for machine in self._machines if machine.address == address]
        return machine

    def _run_next_command(self, *flags, exit_codes=(0,), **placeholders):
        words = [placeholders.get(word, word) for word in shlex.split(self._commands.pop(0))]
        return run(*words, *flags, exit_codes=exit_codes).stdout

    def _start_if_possible(self, machine):
        if not (machine.is_reachable and machine.has_data):
            return True
        if not machine.is_running:
            machine.start()
            self.steps.append("start")
        return False

    def _has_lost_a_disk(self):
        return not all(machine.has_data for machine in self._machines)

    def _answer(self, machine):
        self._is_merge_needed = machine is self.has_served_alone
        return self._pause_workers() if self._is_merge_needed and "pause the workers" not in self.steps else True

    def _merge_if_needed(self, primary):
        if self._is_merge_needed:
            self.has_served_alone = None
            return self._merge(primary)
        self._commands.pop(0)
        return True

    def _pause_workers(self):
        self._shop.pause_workers()
        self.steps.append("pause the workers")
        return True

    def _stop(self, machine):
        machine.stop(signal.SIGTERM)
        self.steps.append("stop")
        return True

    def _promote(self, machine):
        assert self._run_next_command() == "OK\n"
        self.steps.append("promote")
        return True

    def _send_address(self, machine):
        assert self._run_next_command() == "OK\n"
        self.steps.append("REPLICAOF")
        return True

    def _start_empty(self, machine):
        if not machine.is_reachable:
            return False
        machine.stop(signal.SIGTERM)
        self._old = Path(tempfile.mkdtemp(prefix="old-", dir="."))
        for entry in list(machine.directory.iterdir()):
            entry.rename(self._old / entry.name)
        self._run_next_command(DIR=machine.directory)
        machine.start()
        self.steps.append("start empty")
        return True

    def _merge(self, primary):
        self.wait_for(lambda status: all(node["state"] == "ok" for node in status["nodes"]))
        # With 11, the operator looks the listed orders up at the provider, as the test does for all of them.
        printed = self._run_next_command("--yes", "--json", OLD=self._old, exit_codes=(0, 11, 12))
        report = json.loads(printed.splitlines()[-1])
        print(f"the merge reports {report}")
        # A primary that was reverted to a snapshot no longer has the log that its replica has left. With sync-replicas, no
        # better source is needed. Every other old primary must give an all-clear.
        self.merges.append([reason["reason"] for reason in report["reasons"]])
        assert self.merges[-1] in ([], ["ends_early"])
        self._shop.resume_workers()
        self.steps += ["merge", "resume the workers"]
        return True
