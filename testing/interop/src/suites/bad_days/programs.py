"""The workloads of the suite. Each records what it was told, and can check later that a success is still true."""

import ctypes
import fcntl
import functools
import os
import random
import sqlite3
import stat
import subprocess
import time


class CommandFailed(Exception):
    pass


class Lost(Exception):
    """A success is no longer true."""


ERRORS = (OSError, sqlite3.Error, CommandFailed)


def command(*words):
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True)
    if done.returncode != 0:
        raise CommandFailed(f"status {done.returncode}: {done.stderr.decode(errors='replace')}")
    return done.stdout


def read(path):
    with open(path, "rb") as file:
        return file.read()


def write(path, data, sync=False):
    with open(path, "wb") as file:
        file.write(data)
        if sync:
            file.flush()
            os.fsync(file.fileno())


def write_once(descriptor, data, offset=None):
    written = os.write(descriptor, data) if offset is None else os.pwrite(descriptor, data, offset)
    if written != len(data):
        raise OSError(f"wrote {written} of {len(data)} bytes")


def expect(found, wanted, what):
    if found != wanted:
        raise Lost(f"{what} is wrong: {len(found)} bytes with {found.count(0)} zeros, for {len(wanted)} written")


def entries(top, below=""):
    """Maps each path below `top` to its mode and its content or target."""
    found = {}
    for name in os.listdir(f"{top}/{below}"):
        path = f"{below}{name}"
        mode = os.lstat(f"{top}/{path}").st_mode
        if stat.S_ISDIR(mode):
            found |= {path: (mode, None)} | entries(top, f"{path}/")
        else:
            found[path] = (mode, (os.readlink if stat.S_ISLNK(mode) else read)(f"{top}/{path}"))
    return found


class Program:
    """The driver calls `prepare`, `step` and `finish` on the worker, `compete` on the rival, and `check` in the survey."""

    # The number of steps before the fault may begin.
    warm_up = 40
    # Seconds between steps. The second is longer, to leave processor time for a rebalance or a heal.
    pause, pause_in_fault = 0.05, 0.15

    def __init__(self, top, shelf, seed):
        self.name, self.seed = type(self).__name__, seed
        self.directory, self.local = f"{top}/{self.name}", f"{shelf}/{self.name}"

    def random(self, item):
        return random.Random(f"{self.seed} {self.name} {item}")

    def content(self, item, size_max=8000):
        generator = self.random(item)
        return generator.randbytes(generator.randrange(50, size_max // 2)).hex().encode()

    def prepare(self):
        pass

    def finish(self, session):
        pass

    def compete(self, session):
        """Looks at the newest files as `ls -l` would, which recalls whatever the worker has cached."""
        while not session.is_in("stop"):
            with session.attempt("ls", self.name):
                self.look_at(self.directory)
            time.sleep(2)

    def look_at(self, directory):
        for name in sorted(os.listdir(directory), key=lambda name: (len(name), name))[-2:]:
            try:
                if stat.S_ISDIR(os.lstat(f"{directory}/{name}").st_mode):
                    self.look_at(f"{directory}/{name}")
            except OSError:
                # The worker may have removed or renamed the file, which GlusterFS can also report as ESTALE.
                if name in os.listdir(directory) and os.path.lexists(f"{directory}/{name}"):
                    os.lstat(f"{directory}/{name}")


class Copy(Program):
    """Copies a tree with a command. Exit status 0 promises every member, with its mode and content."""

    warm_up = 2
    # Without a pause, the fault begins in the middle of a command.
    pause, pause_in_fault = 0, 3

    def prepare(self):
        generator = self.random("tree")
        for directory in range(3):
            os.makedirs(f"{self.local}/d{directory}/empty")
            os.symlink("f0", f"{self.local}/d{directory}/link")
            for file in range(6):
                path = f"{self.local}/d{directory}/f{file}"
                write(path, generator.randbytes(generator.choice([0, 0, 100, 5000, 5000, 150_000])))
                os.chmod(path, generator.choice([0o644, 0o600, 0o755]))

    def step(self, session, number):
        with session.call(self.name.lower(), number):
            self.copy(f"{self.directory}/{number}")

    @functools.cached_property
    def expected(self):
        return entries(self.local)

    def check(self, kind, item):
        found = entries(f"{self.directory}/{item}")
        wrong = sorted(path for path, entry in self.expected.items() if found.get(path) != entry)
        if wrong:
            raise Lost(f"{len(wrong)} of {len(self.expected)} members are missing or differ, such as {wrong[0]}")


class Tar(Copy):
    def prepare(self):
        super().prepare()
        command("tar", "-cf", f"{self.local}.tar", "-C", self.local, ".")

    def copy(self, target):
        os.mkdir(target)
        command("tar", "-xf", f"{self.local}.tar", "-C", target)


class Cp(Copy):
    def copy(self, target):
        command("cp", "-a", self.local, target)


class Rsync(Copy):
    def copy(self, target):
        command("rsync", "-a", f"{self.local}/", target)


class Chmod(Cp):
    """Raises the mode and the owner of one tree step by step, with `chmod -R` and `chown -R`."""

    warm_up = 4
    pause = pause_in_fault = 0.2

    def prepare(self):
        super().prepare()
        self.copy(f"{self.directory}/tree")
        command("chmod", "-R", "0", f"{self.directory}/tree")

    def step(self, session, number):
        kind, value = ("chmod", "chown")[number % 2], min(number // 2 + 1, 0o777)
        with session.call(kind, value):
            command(kind, "-R", f"{value:o}" if kind == "chmod" else str(value), f"{self.directory}/tree")

    @functools.cached_property
    def members(self):
        found = [os.lstat(f"{self.directory}/tree/{path}") for path in self.expected]
        return [member for member in found if not stat.S_ISLNK(member.st_mode)]

    def check(self, kind, item):
        values = [stat.S_IMODE(member.st_mode) if kind == "chmod" else member.st_uid for member in self.members]
        if older := sum(value < int(item) for value in values):
            raise Lost(f"{older} of {len(values)} members have an older value")


class Git(Program):
    """Commits one file after another. A commit must stay on the branch, with its file."""

    warm_up = 2
    pause, pause_in_fault = 0, 3

    def git(self, *words):
        settings = ["user.name=test", "user.email=test@localhost", "gc.auto=0", "maintenance.auto=false"]
        options = [word for setting in settings for word in ("-c", setting)]
        isolated = ["env", "GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_NOSYSTEM=1"]
        return command(*isolated, "git", "-C", self.directory, *options, *words)

    def prepare(self):
        self.git("init", "--quiet", "--template=")

    def step(self, session, number):
        with session.call("git", number):
            write(f"{self.directory}/{number}", self.content(number))
            self.git("add", str(number))
            self.git("commit", "--quiet", "--message", str(number))

    def check(self, kind, item):
        expect(self.git("show", f"HEAD:{item}"), self.content(item), "the committed file")


class Sqlite(Program):
    """Commits one row after another, with SQLite's default rollback journal."""

    warm_up = 5
    pause, pause_in_fault = 0.05, 1

    def prepare(self):
        self.database = sqlite3.connect(f"{self.directory}/db", isolation_level=None)
        # Otherwise SQLite does not sync the removal of its journal, and a power cut can undo the last commit.
        self.database.execute("pragma synchronous = extra")
        self.database.execute("create table rows (number integer primary key, content blob)")

    def step(self, session, number):
        with session.call("sqlite", number):
            self.database.execute("insert into rows values (?, ?)", (number, self.content(number)))

    def finish(self, session):
        self.database.close()

    @functools.cached_property
    def rows(self):
        # A client that lost power inside a transaction keeps its lock for up to a minute.
        database = sqlite3.connect(f"{self.directory}/db", timeout=75)
        (integrity,) = database.execute("pragma integrity_check").fetchone()
        if integrity != "ok":
            raise Lost(f"the database is damaged: {integrity}")
        return dict(database.execute("select number, content from rows"))

    def check(self, kind, item):
        expect(self.rows.get(int(item), b""), self.content(item), "the row")


class OneFile(Program):
    """Keeps one file open throughout."""

    flags = 0

    def prepare(self):
        self.file = os.open(f"{self.directory}/file", os.O_RDWR | os.O_CREAT | self.flags)

    def finish(self, session):
        with session.attempt("close", self.name):
            os.close(self.file)


class Appender(OneFile):
    """Appends records to a log, and never syncs it. Each record must be there exactly once."""

    flags = os.O_APPEND

    def step(self, session, number):
        with session.call("append", number):
            write_once(self.file, b"\n" + self.content(number) + b"\n")

    @functools.cached_property
    def records(self):
        return read(f"{self.directory}/file").split(b"\n")

    def check(self, kind, item):
        if (count := self.records.count(self.content(item))) != 1:
            raise Lost(f"the log has this record {count} times")


class Image(OneFile):
    """Writes blocks of a sparse disk image in random order, each followed by fdatasync(2), as a virtual machine does."""

    BLOCK, BLOCKS = 4096, 16384
    warm_up = 20

    @functools.cached_property
    def offsets(self):
        return [block * self.BLOCK for block in self.random("order").sample(range(self.BLOCKS), self.BLOCKS)]

    def block(self, number):
        return self.random(number).randbytes(self.BLOCK)

    def prepare(self):
        super().prepare()
        os.ftruncate(self.file, self.BLOCK * self.BLOCKS)

    def step(self, session, number):
        with session.call("fdatasync", number):
            write_once(self.file, self.block(number), self.offsets[number])
            os.fdatasync(self.file)

    @functools.cached_property
    def surveyed(self):
        return os.open(f"{self.directory}/file", os.O_RDONLY)

    def check(self, kind, item):
        expect(os.pread(self.surveyed, self.BLOCK, self.offsets[int(item)]), self.block(item), "the block")


class Queue(Program):
    """Both clients claim numbered jobs, with mkdir(2) and O_EXCL in turn. A job must have one owner."""

    def step(self, session, number):
        kind, path = ("mkdir", "O_EXCL")[number % 2], f"{self.directory}/{number}"
        with session.attempt(kind, number):
            try:
                os.mkdir(path) if kind == "mkdir" else os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY))
            except FileExistsError:
                return
            session.succeeded(kind, number)

    def compete(self, session):
        number = self.warm_up
        while not session.is_in("stop"):
            self.step(session, number)
            number += 1
            time.sleep(self.pause_in_fault)

    def check(self, kind, item):
        os.lstat(f"{self.directory}/{item}")


class Holder(OneFile):
    """The worker holds a lock throughout the fault, and writes to its file. The rival waits for the lock.

    A holder takes a ticket from the shelf, and advances it just before it unlocks. So two holders at once have the same ticket.
    """

    warm_up = 5
    pause = pause_in_fault = 0.2

    def acquire(self):
        self.lock(self.file, fcntl.LOCK_EX)
        return os.path.getsize(self.local)

    def release(self, session):
        with open(self.local, "ab") as tickets:
            tickets.write(b".")
        with session.attempt(self.name.lower(), "unlock"):
            self.lock(self.file, fcntl.LOCK_UN)

    def prepare(self):
        super().prepare()
        write(self.local, b"")
        self.ticket = self.acquire()

    def step(self, session, number):
        if number == 0:
            session.succeeded(self.name.lower(), self.ticket)
        with session.attempt("locked-write", number):
            write_once(self.file, b"working\n")

    def finish(self, session):
        self.release(session)
        super().finish(session)

    def compete(self, session):
        with session.attempt(self.name.lower(), "wait"):
            super().prepare()
            session.succeeded(self.name.lower(), self.acquire())

    def check(self, kind, item):
        os.lstat(f"{self.directory}/file")


class Flock(Holder):
    lock = staticmethod(fcntl.flock)


class Fcntl(Holder):
    lock = staticmethod(fcntl.lockf)


class Close(Program):
    """Writes small files. The success of close(2) promises the content."""

    def step(self, session, number):
        with session.call("close", number):
            write(f"{self.directory}/{number}", self.content(number))

    def check(self, kind, item):
        expect(read(f"{self.directory}/{item}"), self.content(item), "the file")


class Rename(Close):
    """Writes a file under a temporary name and renames it, as an editor does."""

    def step(self, session, number):
        with session.call("rename", number):
            write(f"{self.directory}/new", self.content(number))
            os.rename(f"{self.directory}/new", f"{self.directory}/{number}")


class Fsync(Close):
    """Publishes files durably, as a mail server does: fsync(2), rename(2), and fsync(2) of the directory."""

    warm_up = 10

    def prepare(self):
        self.sync(os.path.dirname(self.directory))

    def sync(self, directory):
        descriptor = os.open(directory, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def step(self, session, number):
        with session.call("fsync", number):
            write(f"{self.directory}/new", self.content(number), sync=True)
            os.rename(f"{self.directory}/new", f"{self.directory}/{number}")
            self.sync(self.directory)


class Syncfs(Program):
    """Changes names, and then calls syncfs(2). It writes no data, whose close(2) would wait for the earlier changes."""

    warm_up = 20

    def prepare(self):
        self.libc, self.handle = ctypes.CDLL(None, use_errno=True), os.open(self.directory, os.O_RDONLY)
        write(f"{self.directory}/old0", b"")

    def change(self, number):
        write(f"{self.directory}/old{number + 1}", b"")
        os.mkdir(f"{self.directory}/directory{number}")
        os.unlink(f"{self.directory}/old{number}")

    def step(self, session, number):
        with session.call(self.name.lower(), number):
            self.change(number)
            if self.libc.syncfs(self.handle) != 0:
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    def check(self, kind, item):
        os.lstat(f"{self.directory}/directory{item}")
        if os.path.lexists(f"{self.directory}/old{item}"):
            raise Lost("the removed file is back")


class SyncfsData(Syncfs):
    """Writes and closes a file, and then calls syncfs(2), as a package manager does."""

    def change(self, number):
        write(f"{self.directory}/{number}", self.content(number))

    def check(self, kind, item):
        expect(read(f"{self.directory}/{item}"), self.content(item), "the file")


class OpenCopy(Program):
    """Copies a file that its writer still has open, with cp and `tar --sparse`, which skip what they take for holes."""

    warm_up = 4
    SIZE_MAX = 1 << 20

    def step(self, session, number):
        kind, content = ("cp-of-open-file", "tar-of-open-file")[number % 2], self.content(number, self.SIZE_MAX)
        source, target = f"{self.directory}/{number}", f"{self.directory}/{number}.copy"
        # The writer is another process, because closing any inherited descriptor of the file would flush it.
        (written, tell_written), (copied, tell_copied) = os.pipe(), os.pipe()
        if (writer := os.fork()) == 0:
            try:
                os.close(tell_copied)
                write_once(os.open(source, os.O_RDWR | os.O_CREAT), content)
                os.write(tell_written, b".")
                os.read(copied, 1)
            finally:
                os._exit(0)
        os.close(tell_written)
        with session.call(kind, number):
            if not os.read(written, 1):
                raise CommandFailed("the writer failed")
            if number % 2 == 0:
                command("cp", source, target)
            else:
                command("tar", "--sparse", "-cf", target, "-C", self.directory, str(number))
        for descriptor in (written, copied, tell_copied):
            os.close(descriptor)
        os.waitpid(writer, 0)

    def check(self, kind, item):
        target = f"{self.directory}/{item}.copy"
        copy = read(target) if int(item) % 2 == 0 else command("tar", "-xOf", target)
        expect(copy, self.content(item, self.SIZE_MAX), "the copy")
