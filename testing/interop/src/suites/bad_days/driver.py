"""Runs the programs of one client, or surveys what they have left.

    driver.py Worker|Rival|Survey MOUNT_POINT SEED PROGRAM...

The directory of this file is the shelf that programs.rs describes.
"""

import contextlib
import os
import sys
import time
import traceback

import programs

SHELF = os.path.dirname(os.path.abspath(__file__))

# Steps after the request to stop, which show whether a program works again after the fault.
LAST_STEPS = 2


def line(status, kind, item, reason=""):
    return f"{status}\t{kind}\t{item}\t{' '.join(str(reason).split())[:300]}\n"


class Session:
    """A program's view of the scenario: its phase, and the ledger."""

    shelf = SHELF

    def __init__(self, name):
        self.ledger = os.open(f"{SHELF}/ledgers/{name}", os.O_WRONLY | os.O_CREAT | os.O_APPEND)

    def announce(self, phase):
        open(f"{SHELF}/{phase}", "w").close()

    def is_in(self, phase):
        return os.path.exists(f"{SHELF}/{phase}")

    def wait_for(self, *phases):
        while not any(map(self.is_in, phases)):
            time.sleep(0.1)

    def succeeded(self, kind, item):
        os.write(self.ledger, line("ok", kind, item).encode())

    @contextlib.contextmanager
    def attempt(self, kind, item):
        """Records an error of the block, and goes on after it."""
        try:
            yield
        except programs.ERRORS as error:
            os.write(self.ledger, line("failed", kind, item, error).encode())
            time.sleep(0.1)

    @contextlib.contextmanager
    def call(self, kind, item):
        """Records the success of the block too. The survey will look for its effect."""
        with self.attempt(kind, item):
            yield
            self.succeeded(kind, item)


def work(program, session):
    os.mkdir(program.directory)
    program.prepare()
    number, steps_left = 0, LAST_STEPS
    while steps_left:
        if number == program.warm_up:
            session.announce(f"{program.name}.warm")
        steps_left -= session.is_in("stop")
        program.step(session, number)
        number += 1
        time.sleep(program.pause_in_fault if session.is_in("fault") else program.pause)
    program.finish(session)


def compete(program, session):
    session.wait_for("fault", "stop")
    program.compete(session)


def run(role, selected):
    """Each program gets a process, because starting a command would close, and so flush, the others' files."""
    for program in selected:
        if os.fork() == 0:
            try:
                {"Worker": work, "Rival": compete}[role](program, Session(f"{role}-{program.name}"))
            except BaseException:
                sys.stderr.write(traceback.format_exc())
                sys.stderr.flush()
            os._exit(0)
    for _ in selected:
        if status := os.wait()[1]:
            sys.exit(f"a program ended with wait status {status}")
    open(f"{SHELF}/{role}.done", "w").close()


def survey(program):
    for name in os.listdir(f"{SHELF}/ledgers"):
        if not name.endswith(f"-{program.name}"):
            continue
        with open(f"{SHELF}/ledgers/{name}") as ledger:
            successes = [entry.split("\t")[1:3] for entry in ledger if entry.startswith("ok\t")]
        for kind, item in successes:
            try:
                program.check(kind, item)
                sys.stdout.write(line("kept", kind, item))
            except (programs.Lost, *programs.ERRORS) as error:
                sys.stdout.write(line("lost", kind, item, error))


def main(role, top, seed, *names):
    os.umask(0o022)
    selected = [getattr(programs, name)(top, SHELF, int(seed)) for name in names]
    if role == "Survey":
        for program in selected:
            survey(program)
    else:
        run(role, selected)


main(*sys.argv[1:])
