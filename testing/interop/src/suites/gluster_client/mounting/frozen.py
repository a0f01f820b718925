
# A mount whose worker is stopped, while its connections stay up.

def frozen(place, work):
    worker = daemon(place)
    os.kill(worker, signal.SIGSTOP)
    try: return work()
    finally: os.kill(worker, signal.SIGCONT)

def seconds_of(work):
    began = time.monotonic()
    work()
    return time.monotonic() - began

def stopped_holder():
    """Only the cache ends. The connection stays, and with it the locks."""
    a, b = mount('a'), mount('b')
    for name in 'fg': (a / name).write_text('old')
    locked = open(a / 'g', 'rb+', 0)
    time.sleep(7), view(a)
    fcntl.lockf(locked, fcntl.LOCK_EX)
    def change():
        # Each pair of bricks waits once for the lease.
        assert seconds_of(lambda: [(b / name).write_text('new') for name in 'fgh']) < 40
        time.sleep(17)
        assert is_locked(b / 'g', 0)
    frozen(a, change)
    assert (a / 'f').read_text() == 'new' and view(a) == view(b), (view(a), view(b))
    locked.write(b'f')
    assert (b / 'g').read_text() == 'few' and 'no connection' not in log(a), log(a)

def stopped_holder_of_a_tree():
    """With a ping timeout of 10 s, the waits for its leases end after that time. It keeps its connections, although the
    recalls would fill their windows, and sees every change when it resumes."""
    import threading
    a, b = mount('a'), mount('b')
    names = leased_files(b, a, 8000)
    kept = [open(a / name, 'rb', 0) for name in names[:10]]
    assert {file.read() for file in kept} == {b'old'}
    def change():
        # A child process would wait for the frozen mount when it closes those files.
        work = lambda: [(b / name).write_text('new') for name in names[:10]] + [(b / name).unlink() for name in names[10:]]
        changes = threading.Thread(target=work)
        changes.start(), changes.join(120)
        assert not changes.is_alive()
        time.sleep(16)
    frozen(a, change)
    assert {os.pread(file.fileno(), 9, 0) for file in kept} == {b'new'} and sorted(os.listdir(a / 'd')) == sorted(name[2:] for name in names[:10])
    assert not any((a / name).exists() for name in names[10:]) and 'no connection' not in log(a), log(a)

def appender(path):
    """Returns a descriptor whose file has the write delegation."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.write(fd, b'sent '), os.write(fd, b'buffered ')
    return fd

def stopped_writer():
    """With a ping timeout of 10 s, others read after that time. Their changes wait, and nothing is lost."""
    a, b = mount('a'), mount('b')
    fd = appender(a / 'f')
    def use():
        assert 10 < seconds_of((b / 'f').read_text) < 40
        other = spawn(lambda: os.write(os.open(b / 'f', os.O_WRONLY | os.O_APPEND), b'other'))
        other.join(20)
        assert other.is_alive()
        return other
    finish(frozen(a, use))
    os.close(fd)
    assert (b / 'f').read_text() == 'sent buffered other' and 'no connection' not in log(a), log(a)

def stall_a_writer():
    a, b = mount('a'), mount('b')
    def hold():
        fd = appender(a / 'f')
        os.kill(worker, signal.SIGSTOP)
        time.sleep(600)
    worker = daemon(a)
    if os.fork() == 0:
        os.closerange(0, 3), os.open('/dev/null', os.O_RDWR), os.dup(0), os.dup(0), hold()
    until(lambda: Path(f'/proc/{worker}/stat').read_text().split()[2] == 'T')
    (b / 'f').read_text()

def stalled_writer_is_gone():
    finish(spawn(Path('/mnt/b/f').write_text, 'other'))
    os.kill(daemon(Path('/mnt/a')), signal.SIGCONT)
    until(lambda: error(Path('/mnt/a/f').stat) is None)
    assert Path('/mnt/a/f').read_text() == Path('/mnt/b/f').read_text() == 'other'

def changes_have_reached_the_bricks():
    """With default options, nothing that has returned needs the mount any more."""
    a, b = mount('a'), mount('b')
    (a / 'd').mkdir()
    for number in range(100):
        (a / f'd/{number}').touch(), (a / f'd/dir{number}').mkdir()
    for path in (a / 'd').iterdir(): os.chown(path, 5, 5)
    for number in range(50):
        (a / f'd/{number}').unlink(), (a / f'd/dir{number}').rmdir()
    fd = appender(a / 'f')
    os.fchmod(fd, 0o600)
    for role in '--daemon', '--worker': os.kill(daemon(a, role), signal.SIGKILL)
    assert [path.stat().st_uid for path in (b / 'd').iterdir()] == 100 * [5]
    assert ((b / 'f').stat().st_mode, (b / 'f').read_text()) == (0o100600, 'sent buffered ')

def broken_lock():
    """A mount that was disconnected for longer than the grace period learns that another has had its lock."""
    import ctypes, socket
    a, b = mount('a'), mount('b')
    far = 5 << 20
    ours = open(a / 'locked', 'wb+', 0)
    fcntl.flock(ours, fcntl.LOCK_EX)
    os.pwrite(ours.fileno(), b'ours', far), os.fsync(ours.fileno())
    worker = daemon(a)
    def take_over():
        pidfd_getfd = 438
        for link in Path(f'/proc/{worker}/fd').iterdir():
            if not os.readlink(link).startswith('socket:'): continue
            copy = socket.socket(fileno=ctypes.CDLL(None).syscall(pidfd_getfd, os.pidfd_open(worker), int(link.name), 0))
            # Several descriptors may share a socket.
            if copy.family != socket.AF_UNIX: error(copy.shutdown, socket.SHUT_RDWR)
        with open(b / 'locked', 'rb+', 0) as theirs:
            fcntl.flock(theirs, fcntl.LOCK_EX)
            os.pwrite(theirs.fileno(), b'next', far)
    frozen(a, take_over)
    outcomes = []
    until(lambda: outcomes.append(error(os.pwrite, ours.fileno(), b'late', far)) or outcomes[-1] != errno.ENOTCONN)
    assert (outcomes[-1], (b / 'locked').read_bytes()[far:]) == (errno.EBADFD, b'next'), outcomes
