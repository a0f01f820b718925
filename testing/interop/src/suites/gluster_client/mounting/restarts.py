# The daemon is killed or upgraded under programs.

def state_survives(a, restart):
    b = mount('b')
    (a / 'deep/er').mkdir(parents=True)
    os.chdir(a / 'deep/er')
    names = {f'{number:0200}' for number in range(400)}
    for name in names: os.mknod(name)
    ranges = open(a / 'ranges', 'wb+', 0)
    fcntl.lockf(ranges, fcntl.LOCK_EX, 30, 0)
    fcntl.lockf(ranges, fcntl.LOCK_UN, 10, 10)
    (a / 'whole').write_text('whole')
    whole = open(a / 'whole')
    fcntl.flock(whole, fcntl.LOCK_SH)
    inode = os.fstat(ranges.fileno()).st_ino
    # As `rm -r`: names go while the directory is listed.
    for number, entry in enumerate(os.scandir('.')):
        names.remove(entry.name)
        if number % 2: os.unlink(entry.name)
        if number in (100, 200):
            ranges.write(b'x')
            restart()
    assert not names, f'{len(names)} names were skipped'
    ranges.write(b'y')
    assert (os.fstat(ranges.fileno()).st_ino, whole.read(), os.getcwd()) == (inode, 'whole', str(a / 'deep/er'))
    assert (b / 'ranges').read_text() == 'xxy'
    assert [is_locked(b / 'ranges', start) for start in (5, 15, 25, 35)] == [True, False, True, False]
    assert is_locked(b / 'whole', 0)
    ranges.close(), whole.close()
    until(lambda: not is_locked(b / 'whole', 0), 5)
    assert not is_locked(b / 'ranges', 5)

def killed():
    a = mount('a')
    state_survives(a, lambda: kill(a))

def upgraded():
    built = Path('/sbin/mount.glusterfs').resolve()
    with tempfile.TemporaryDirectory(dir=built.parent) as folder:
        program = Path(folder, 'lockstep')
        os.link(built, program)
        a = mount('a', helper=f'{program} mount.glusterfs')
        program.unlink()
        program.write_text(f'#!/bin/sh\necho >> /run/new-version\nexec {built} "$@"\n')
        program.chmod(0o755)
        upgrade = lambda: sh(f'mount.glusterfs --upgrade {a}')
        state_survives(a, upgrade)
        # More restarts than the number of crashes that the supervisor tolerates.
        for _ in range(10): upgrade()
        assert Path('/run/new-version').read_text() == '\n' * 12
    assert 'no GlusterFS volume' in refused('mount.glusterfs --upgrade /mnt')[1]

def caches_are_dropped():
    a, b = mount('a', 'attribute-timeout=600,entry-timeout=600,negative-timeout=600'), mount('b')
    for name in 'changed', 'removed': (a / name).write_text('old')
    look = lambda: ((a / 'changed').read_text(), (a / 'removed').exists(), (a / 'made').exists())
    assert look() == look() == ('old', True, False)
    # No successor starts while the supervisor is stopped.
    os.kill(daemon(a, '--daemon'), signal.SIGSTOP)
    os.kill(daemon(a), signal.SIGKILL)
    (b / 'changed').write_text('new'), (b / 'removed').unlink(), (b / 'made').touch()
    os.kill(daemon(a, '--daemon'), signal.SIGCONT)
    os.statvfs(a)
    assert look()[0] == 'new'
    # Under leases a name's timeout is a second, whatever the options say.
    time.sleep(1.1)
    assert look() == ('new', False, True), look()

def grace_period():
    a, b = mount('a'), mount('b')
    unlinked = open(a / 'unlinked', 'wb+', 0)
    unlinked.write(b'before')
    (a / 'unlinked').unlink()
    locked = open(a / 'locked', 'wb', 0)
    fcntl.lockf(locked, fcntl.LOCK_EX)
    rivals = [spawn(lambda place: fcntl.lockf(open(place / 'locked', 'r+'), fcntl.LOCK_EX), place) for place in (a, b)]
    until(lambda: waiters(a) == waiters(b) == 1)
    kill(a), kill(a)
    # Longer than the bricks' grace period for a dead daemon's locks and files.
    rivals[1].join(17)
    assert all(rival.is_alive() for rival in rivals), 'a rival has got the lock'
    unlinked.write(b' after'), locked.write(b'mine')
    assert os.pread(unlinked.fileno(), 99, 0) == b'before after'
    fcntl.lockf(locked, fcntl.LOCK_UN)
    finish(*rivals)
    # A mount that never comes back does not keep its locks.
    fcntl.lockf(locked, fcntl.LOCK_EX)
    for role in '--daemon', '--worker': os.kill(daemon(a, role), signal.SIGKILL)
    until(lambda: not is_locked(b / 'locked', 0))

def lost_lock():
    a, b = mount('a'), mount('b')
    ours, theirs = open(a / 'locked', 'wb', 0), open(b / 'locked', 'wb', 0)
    fcntl.lockf(ours, fcntl.LOCK_EX)
    os.kill(daemon(a, '--daemon'), signal.SIGSTOP)
    os.kill(daemon(a), signal.SIGKILL)
    fcntl.lockf(theirs, fcntl.LOCK_EX)
    os.kill(daemon(a, '--daemon'), signal.SIGCONT)
    assert error(ours.write, b'unprotected') == errno.EBADFD

def appends(n):
    with open('log', 'ab', 0) as file:
        for _ in range(20): file.write(b'same\n')
    assert Path('log').read_bytes() == b'same\n' * 20 * (n + 1)
    return ['log']

def files(n):
    open(f'a{n}', 'x').close(), os.link(f'a{n}', f'b{n}'), os.symlink('x', f'c{n}')
    for name in 'abc': os.unlink(f'{name}{n}')
    return []

def directories(n):
    os.mkdir(f'a{n}'), os.rename(f'a{n}', f'b{n}'), os.rmdir(f'b{n}')
    return []

def renames(n):
    Path(f'a{n}').write_text(str(n)), os.rename(f'a{n}', f'b{n}'), os.rename(f'b{n}', 'last')
    assert Path('last').read_text() == str(n)
    return ['last']

def resent():
    """Each step fails if it is carried out twice, or not at all."""
    def repeat(step, folder, rounds):
        folder.mkdir(), os.chdir(folder)
        while not stop.is_set():
            expected = step(rounds.value)
            assert os.listdir() == expected, (step.__name__, rounds.value, os.listdir())
            rounds.value += 1
    # The supervisor waits longer after each crash, so several mounts take turns.
    for turn in range(6):
        a, stop = mount(f'a{turn}'), multiprocessing.Event()
        steps = [(step, multiprocessing.Value('i')) for step in [appends, files, directories, renames] * 2]
        all = [spawn(repeat, step, a / f'{turn}-{n}', rounds) for n, (step, rounds) in enumerate(steps)]
        for _ in range(4):
            before = [rounds.value for _, rounds in steps]
            until(lambda: any(p.exitcode for p in all) or min(r.value - b for (_, r), b in zip(steps, before)) > 0)
            time.sleep(random.random() / 10)
            kill(a)
        stop.set()
        finish(*all)
        sh(f'umount {a}')

def copiers_take_all():
    """Under load, the copiers make the small system calls too. Nothing is lost or repeated, also across crashes."""
    def repeat(step, folder):
        folder.mkdir(), os.chdir(folder)
        for count in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            assert step(count) == os.listdir(), (step.__name__, count)
    def overwrite(file, block):
        page, descriptor = mmap.mmap(-1, 4096), os.open(file, os.O_RDWR | os.O_DIRECT)
        while not stop.is_set():
            page[:] = data = os.urandom(4096)
            assert os.pwritev(descriptor, [page], block * 4096) == 4096
            page[:] = bytes(4096)
            assert os.preadv(descriptor, [page], block * 4096) == 4096 and page[:] == data
    def reads_of_copiers():
        threads = Path(f'/proc/{daemon(a)}/task').iterdir()
        counts = (os.popen(f'grep -qsx copier {thread}/comm && grep syscr {thread}/io').read() for thread in threads)
        return sum(int(line.split()[1]) for line in counts if line)
    a, stop = mount('a', 'copy-threads=4'), multiprocessing.Event()
    (a / 'image').write_bytes(bytes(32 * 4096))
    all = [spawn(repeat, step, a / str(n)) for n, step in enumerate([appends, files, directories, renames] * 2)]
    all += [spawn(overwrite, a / 'image', block) for block in range(32)]
    for _ in range(3):
        until(lambda: any(process.exitcode for process in all) or reads_of_copiers() > 1000)
        kill(a)
    stop.set()
    finish(*all)
