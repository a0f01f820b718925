"""Checks of system calls on a mounted GFS2, as root: calls.py DIRECTORY CHECK..."""

import contextlib, ctypes, errno, fcntl, mmap, os, signal, struct, subprocess, sys, time, traceback

PAGE, MIB, USER = 4096, 1 << 20, 4001
libc = ctypes.CDLL(None, use_errno=True)


def checked(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def refused(code, call, *args):
    try:
        call(*args)
    except OSError as error:
        assert error.errno == code, error
    else:
        raise AssertionError(f"{call.__name__} succeeded")


def become(uid, groups=()):
    os.setgroups(groups), os.setgid(uid), os.setuid(uid)


def in_child(work, uid=0, groups=()):
    """Returns the exit status of a process that does `work`, or its signal as a negative number."""
    pid = os.fork()
    if pid == 0:
        try:
            if uid:
                become(uid, groups)
            work()
            os._exit(0)
        except BaseException:
            traceback.print_exc()
            os._exit(1)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def create(name, content=b"", size=None):
    file = os.open(name, os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o666)
    os.write(file, content)
    if size:
        os.ftruncate(file, size)
    return file


def content(name, flags=0):
    file = os.open(name, os.O_RDONLY | flags)
    found = b"".join(iter(lambda: os.read(file, MIB), b""))
    os.close(file)
    return found


def stored(name):
    """The content of a file without the help of the page cache."""
    file = os.open(name, os.O_RDONLY)
    os.fsync(file)
    os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
    os.close(file)
    return content(name)


def chattr(flags, name):
    subprocess.run(["chattr", flags, name], check=True)


def fallocate(file, mode, offset, length):
    checked(libc.fallocate(file, mode, ctypes.c_long(offset), ctypes.c_long(length)))


def unsynced_data():
    """Each answer counts what was written or stored, although the file is still open."""
    def seeks(file, before):
        assert os.lseek(file, 0, os.SEEK_DATA) == 4 * MIB

    def seeks_hole(file, before):
        assert os.lseek(file, 4 * MIB, os.SEEK_HOLE) == 5 * MIB

    def counts_blocks(file, before):
        assert os.fstat(file).st_blocks * 512 >= MIB

    def counts_space(file, before):
        now = os.statvfs(".")
        assert (before.f_bfree - now.f_bfree) * now.f_frsize >= MIB

    data = os.urandom(MIB)
    for check in seeks, seeks_hole, counts_blocks, counts_space:
        for way in "written", "mapped", "read-and-mapped":
            name = f"{check.__name__}-{way}"
            os.close(create(name, size=8 * MIB))
            if way == "read-and-mapped":
                content(name)
            file, before = os.open(name, os.O_RDWR), os.statvfs(".")
            with mmap.mmap(file, 0) as pages:
                os.fstat(file)
                if way == "written":
                    os.pwrite(file, data, 4 * MIB)
                else:
                    pages[4 * MIB:5 * MIB] = data
                check(file, before)
            os.close(file)


def mapping_across_restart():
    """A new worker knows nothing of the pages that its predecessor has supplied. $RESTART replaces the worker."""
    file = create("across", size=2 * MIB)
    with mmap.mmap(file, 0) as pages:
        pages[MIB] = 1
        subprocess.run(os.environ["RESTART"], shell=True, check=True)
        assert os.lseek(file, 0, os.SEEK_DATA) == MIB

    def store_to_inherited_hole():
        pages = mmap.mmap(create("inherited", size=MIB), 0)
        assert pages[-1] == 0
        subprocess.run(os.environ["RESTART"], shell=True, check=True)
        filler = create("filler")
        for size in MIB, PAGE:
            with contextlib.suppress(OSError):
                while True:
                    os.write(filler, bytes(size))
        time.sleep(2)
        pages[-1] = 1

    assert in_child(store_to_inherited_hole) == -signal.SIGBUS


def change_times():
    file = create("times", bytes(2 * PAGE))
    os.utime(file, (1, 1))
    os.pwrite(file, b"x", 0)
    assert os.fstat(file).st_mtime > 1
    os.utime(file, (1, 1))
    fallocate(file, 0, 0, 3 * PAGE)
    assert os.fstat(file).st_mtime > 1
    with mmap.mmap(file, 0) as pages:
        os.utime(file, (1, 1))
        pages[0] = 2
        pages.flush()
        assert os.fstat(file).st_mtime > 1
        pages[PAGE] = 3
        os.utime(file, (2, 2))
    os.fsync(file)
    before = os.fstat(file)
    assert before.st_mtime == 2
    time.sleep(0.05)
    chattr("+A", "times")
    assert os.fstat(file).st_ctime_ns > before.st_ctime_ns


def block_addresses():
    FIBMAP, first, third = 1, os.urandom(PAGE), os.urandom(PAGE)
    file = create("blocks", first)
    os.pwrite(file, third, 2 * PAGE)
    os.fsync(file)
    addresses = [struct.unpack("i", fcntl.ioctl(file, FIBMAP, struct.pack("i", block)))[0] for block in range(4)]
    assert addresses[1] == addresses[3] == 0, addresses
    disk = os.open(os.environ["DISK"], os.O_RDONLY)
    os.posix_fadvise(disk, 0, 0, os.POSIX_FADV_DONTNEED)
    assert [os.pread(disk, PAGE, address * PAGE) for address in addresses[::2]] == [first, third]


def direct_overwrites():
    """What the image has would survive a power cut."""
    os.fsync(create("direct", bytes(4 * PAGE)))
    file, buffer = os.open("direct", os.O_WRONLY | os.O_DIRECT), mmap.mmap(-1, 2 * PAGE)
    for offset, size in (0, PAGE), (2 * PAGE + 512, 512), (PAGE + 512, 2 * PAGE):
        buffer[:size] = os.urandom(size)
        assert os.pwrite(file, memoryview(buffer)[:size], offset) == size
        assert buffer[:size] in content(os.environ["DISK"]), f"{size} bytes are not on the disk"


def until_full(code):
    """Every write and store that has succeeded survives the end of the space."""
    data = os.urandom(MIB)
    early, late = create("early", size=MIB), create("late", size=64 * MIB)
    with mmap.mmap(early, 0) as pages:
        pages[:] = data
        filler, written = create("filler"), 0
        try:
            while True:
                written += os.write(filler, data[written % MIB:][:50_000])
        except OSError as error:
            assert error.errno == code, error
    assert stored("early") == data
    assert stored("filler") == (data * (written // MIB + 1))[:written]

    os.ftruncate(filler, written - 3 * MIB)
    count = mmap.mmap(-1, 8)

    def store():
        pages = mmap.mmap(late, 0)
        for page in range(len(pages) // PAGE):
            pages[page * PAGE] = 1
            count[:] = struct.pack("Q", page + 1)

    assert in_child(store) == -signal.SIGBUS
    stores = struct.unpack("Q", count)[0]
    assert stores * PAGE > MIB, stores
    assert stored("late")[::PAGE].count(1) == stores

    def store_to_cached_hole(delay):
        pages = mmap.mmap(late, 0)
        read = f"import os; os.pread({late}, 1, {64 * MIB - 1})"
        subprocess.run([sys.executable, "-c", read], pass_fds=[late], check=True)
        time.sleep(delay)
        pages[-1] = 1
        refused(code, pages.flush)

    assert in_child(lambda: store_to_cached_hole(2)) == -signal.SIGBUS
    # Neither implementation keeps this store, or reports it as durable.
    assert in_child(lambda: store_to_cached_hole(0)) in (0, -signal.SIGBUS)
    os.posix_fadvise(late, 0, 0, os.POSIX_FADV_DONTNEED)
    assert os.pread(late, 1, 64 * MIB - 1) == bytes(1)


def full_disk():
    until_full(errno.ENOSPC)


def full_quota():
    os.chmod(".", 0o777)
    become(USER)
    until_full(errno.EDQUOT)


def clears_set_id(changes):
    # The mode before, the writer and its groups, and the mode after.
    cases = [(0o6777, USER, [], 0o777), (0o6767, USER, [], 0o767), (0o6767, USER, [0], 0o2767), (0o6777, 0, [], 0o6777)]
    capability = struct.pack("5I", 0x2000001, 1 << 13, 0, 0, 0)
    for name, change in changes.items():
        for before, uid, groups, after in cases:
            os.close(create(name, bytes(2 * PAGE)))
            os.setxattr(name, "security.capability", capability)
            os.chmod(name, before)
            assert in_child(lambda: change(name), uid, groups) == 0
            # Only the mode is asked for, as by execve(2), so that the kernel uses its cache if it may.
            status = ctypes.create_string_buffer(256)
            checked(libc.statx(-100, name.encode(), 0, 2, status))
            mode = struct.unpack_from("H", status, 28)[0] & 0o7777
            assert mode == after, (name, oct(before), uid, groups, oct(mode))
            refused(errno.ENODATA, os.getxattr, name, "security.capability")


def set_id_after_writes():
    os.close(create("source", b"new"))
    clears_set_id({
        "write": lambda name: os.write(os.open(name, os.O_WRONLY), b"x"),
        "direct": lambda name: os.write(os.open(name, os.O_WRONLY | os.O_DIRECT), mmap.mmap(-1, PAGE)),
        "copy": lambda name: os.copy_file_range(os.open("source", os.O_RDONLY), os.open(name, os.O_RDWR), 3),
    })
    os.mkfifo("fifo")
    for name in "write", "fifo":
        os.chmod(name, 0o6777)
        os.chown(name, USER, -1)
        assert os.stat(name).st_mode & 0o7777 == 0o777, name


def set_id_after_resizing():
    clears_set_id({
        "truncate": lambda name: os.truncate(name, 1),
        "open": lambda name: os.open(name, os.O_WRONLY | os.O_TRUNC),
        "allocate": lambda name: fallocate(os.open(name, os.O_WRONLY), 0, 0, 4 * PAGE),
        "punch": lambda name: fallocate(os.open(name, os.O_WRONLY), 3, 0, PAGE),
    })


def protected_files():
    old = b"old\n" * PAGE
    source = create("source", b"new\n")
    for flag in "a", "i":
        early = create(flag, old)
        with mmap.mmap(early, 0) as pages:
            pages[:2] = b"ow"
            chattr("+" + flag, flag)
            with contextlib.ExitStack() as later:
                # FUSE cannot refuse this mapping, and then writes all pages back through its file.
                with contextlib.suppress(PermissionError):
                    later.enter_context(mmap.mmap(os.open(flag, os.O_RDWR | os.O_APPEND), 0, prot=mmap.PROT_READ))
                pages[2:4] = b"n\n"
                pages.flush()
        refused(errno.EPERM, os.open, flag, os.O_WRONLY)
        refused(errno.EPERM, os.truncate, flag, 0)
        refused(errno.EPERM, fallocate, early, 3, 0, PAGE)
        refused(errno.EPERM, os.link, flag, "link")
        refused(errno.EPERM, os.rename, flag, "other")
        refused(errno.EPERM, os.rename, "source", flag)
        refused(errno.EPERM, os.unlink, flag)
        refused(errno.EPERM, os.chmod, flag, 0o600)
        refused(errno.EPERM, os.chown, flag, USER, USER)
        refused(errno.EPERM, os.utime, flag, (1, 1))
        refused(errno.EPERM, os.setxattr, flag, "user.name", b"value")
    refused(errno.EPERM, os.copy_file_range, source, early, 4, 0, 0)
    refused(errno.EPERM, fallocate, early, 0, 0, MIB)
    assert content("i") == stored("i") == b"own\n" + old[4:]

    log = os.open("a", os.O_RDWR | os.O_APPEND)
    os.write(log, b"more")
    os.utime("a")

    unmapped = create("b", b"own\n" + old[4:] + b"more")
    chattr("+a", "b")

    def mapped(file, name):
        with mmap.mmap(file, 0) as pages:
            pages[:4] = b"new\n"
            # Without close(2), which may report the refused writeback.
            assert os.read(os.open(name, os.O_RDONLY), 4) == b"own\n"
            pages.flush()

    def without_append(file, _):
        fcntl.fcntl(file, fcntl.F_SETFL, 0)
        os.pwrite(file, b"new\n", 0)

    # The kernel's GFS2 refuses the first call of each, and Lockstep the write.
    for attempt, file, name in (mapped, log, "a"), (mapped, unmapped, "b"), (without_append, log, "a"):
        try:
            attempt(file, name)
        except PermissionError:
            pass
        assert content(name) == b"own\n" + old[4:] + b"more", (attempt.__name__, name)

    os.mkdir("directory")
    chattr("+a", "directory")
    os.rename("source", "directory/source")
    refused(errno.EPERM, os.rename, "directory/source", "source")


def access_times():
    os.mkdir("listed")
    os.close(create("read", b"text"))

    def changes(name, act):
        os.utime(name, (1, 1))
        act()
        return os.stat(name).st_atime != 1

    # The second round finds everything cached.
    for _ in range(2):
        assert not changes("read", lambda: content("read", os.O_NOATIME))
        assert changes("read", lambda: content("read"))
        assert not changes("listed", lambda: os.listdir(os.open("listed", os.O_RDONLY | os.O_NOATIME)))
        assert changes("listed", lambda: os.listdir("listed"))
    time.sleep(0.05)
    content("read")
    before = os.stat("read").st_atime_ns
    time.sleep(0.05)
    content("read")
    assert os.stat("read").st_atime_ns == before
    assert not changes("listed", lambda: os.close(os.open("listed", os.O_RDONLY)))
    chattr("+A", "read")
    assert not changes("read", lambda: content("read"))


def open_is_no_access():
    os.close(create("opened", b"text"))
    os.utime("opened", (1, 1))
    os.close(os.open("opened", os.O_RDONLY))
    assert os.stat("opened").st_atime == 1


def trim_ranges():
    def fitrim(start, length, least):
        fcntl.ioctl(os.open(".", os.O_RDONLY), 0xC0185879, struct.pack("3Q", start, length, least))

    for arguments in (0, 0, 0), (0, 100, 0), (1 << 40, MIB, 0), (2**64 - 1, 2**64 - 1, 0), (0, 1 << 40, 1 << 40):
        refused(errno.EINVAL, fitrim, *arguments)
    fitrim(10 * MIB, 1 << 50, 0)
    assert in_child(lambda: refused(errno.EPERM, fitrim, 0, MIB, 0), USER) == 0


def save_handles():
    os.makedirs("outer/inner")
    for name in "outer/inner/kept", "removed", "replaced":
        os.close(create(name, name.encode()))
    for name in "outer/inner", "outer/inner/kept", "removed", "replaced":
        handle = ctypes.create_string_buffer(struct.pack("I", 128), 136)
        checked(libc.name_to_handle_at(-100, name.encode(), handle, ctypes.byref(ctypes.c_int()), 0))
        os.close(create(os.path.basename(name) + ".handle", handle.raw))
    os.rename("outer", "moved"), os.unlink("removed"), os.unlink("replaced")


def open_handles():
    """Follows `save_handles` and a new mount."""
    def open_by_handle(name):
        return checked(libc.open_by_handle_at(os.open(".", os.O_RDONLY), content(name + ".handle"), os.O_RDONLY))

    assert os.read(open_by_handle("kept"), 100) == b"outer/inner/kept"
    assert os.readlink(f"/proc/self/fd/{open_by_handle('inner')}").endswith("/moved/inner")
    refused(errno.ESTALE, open_by_handle, "removed")
    for number in range(20):
        os.close(create(f"new-{number}", bytes(number % 2 * 2 * PAGE)))
    refused(errno.ESTALE, open_by_handle, "replaced")


os.umask(0)
os.chdir(sys.argv[1])
for name in sys.argv[2:]:
    globals()[name]()
