

# Deferred entry operations, and FUSE over io_uring.

ALWAYS = 'defer-entries-after=0'

def identity(path):
    found = os.lstat(path)
    return [getattr(found, f'st_{field}') for field in 'ino mode nlink uid gid size blocks mtime_ns ctime_ns'.split()]

def tree(root):
    describe = lambda path: (*identity(path)[1:5], path.is_file() and path.read_bytes())
    return {str(path.relative_to(root)): describe(path) for path in root.rglob('*')}

def random_change(rng):
    """A function that makes the same change below any root."""
    name, other = ('/'.join(rng.choices('abc', k=rng.randint(1, 3))) for _ in range(2))
    data, mode = rng.randbytes(rng.choice([0, 0, 10, 5000, 200_000])), rng.choice([0o700, 0o755, 0o2775])
    return rng.choice(4 * [
        lambda root: (root / name).mkdir(),
        lambda root: (root / name).write_bytes(data),
        lambda root: (root / name).unlink(),
        lambda root: (root / name).rmdir(),
    ] + [
        lambda root: (root / name).chmod(mode if (root / name).is_dir() else mode & 0o777),
        lambda root: os.chown(root / name, 3, mode),
        lambda root: (root / name).rename(root / other),
        lambda root: os.listdir(root / name),
    ])

def change_like_a_local_tree(place, reader, rounds):
    """Every operation must have the result that it has on a local file system."""
    rng, local = random.Random(30), Path(tempfile.mkdtemp())
    (place / 't').mkdir()
    for _ in range(rounds):
        for _ in range(300):
            change = random_change(rng)
            outcomes = error(change, place / 't'), error(change, local)
            assert outcomes[0] == outcomes[1], (outcomes, change.__code__)
        assert tree(reader / 't') == tree(local)

def deferred_changes_are_visible():
    change_like_a_local_tree(mount('a', ALWAYS), mount('b'), 12)

def deferred_attributes_are_exact():
    """What the mount predicts is what GlusterFS's client then finds on the bricks."""
    a, real = mount('a', ALWAYS), mount_real('real')
    for user, mode in (0, 0o755), (5, 0o777), (6, 0o2777):
        top = f'{user}'
        (a / top).mkdir(), os.chown(a / top, 0, 9), (a / top).chmod(mode)
        os.setegid(user), os.seteuid(user)
        (a / top / 'd').mkdir(), (a / top / 'gone').mkdir(), (a / top / 'gone').rmdir(), (a / top / 'd/empty').touch()
        fd = os.open(a / top / 'd/f', os.O_WRONLY | os.O_CREAT, 0o444)
        os.write(fd, bytes(700)), os.fchmod(fd, 0o400), os.utime(fd, (5, 7)), os.utime(a / top / 'd', (1, 2))
        names = [f'{top}/{name}' for name in ('d/f', 'd/empty', 'd', '')]
        predicted = [identity(a / name) for name in names]
        os.seteuid(0), os.setegid(0)
        found = [identity(real / name) for name in names]
        assert predicted == found, (predicted, found)
        os.close(fd)

def new_files_take_one_call_per_replica():
    for name, options, is_deferred in ('a', 'defer-entries', True), ('b', 'defaults', False), ('c', 'defer-entries,dirsync', False):
        place = mount(name, options)
        (place / name).mkdir()
        calls = calls_of(place, lambda: [create(place / name / str(number)) for number in range(300)])
        assert calls < 900 if is_deferred else calls >= 1200, (options, calls)

def changes_of_a_walk_are_buffered():
    a, real = mount('a', 'defer-entries'), mount_real('real')
    (a / 'd').mkdir()
    for number in range(300):
        (a / f'd/{number}').touch()
    for owner in range(1, 5):
        worker = daemon(a)
        for path in (a / 'd').iterdir():
            os.chown(path, owner, owner), path.chmod(0o640 + owner)
        os.kill(worker, signal.SIGKILL)
        time.sleep(1.5)
        assert {entry[:4] for entry in tree(real / 'd').values()} == {(0o100640 + owner, 1, owner, owner)}
    sh(f'chmod -R 700 {a}/d; rm -r {a}/d')
    assert 'buffered changes' in log(a) and 'cannot write' not in log(a), log(a)

def buffered_chmod_shows_in_the_acl():
    path = mount('a', 'acl,defer-entries') / 'f'
    fd = os.open(path, os.O_WRONLY | os.O_CREAT)
    sh(f'setfacl -m u:5:rwx {path}')
    for others in range(8):
        os.write(fd, b'x'), os.write(fd, b'x'), os.fchmod(fd, 0o770 + others)
        assert os.getxattr(fd, 'system.posix_acl_access')[-6] == others

def make_chain(top):
    top.mkdir(), (top / 'd').mkdir(), (top / 'e').mkdir(), (top / 'd/f').touch(), (top / 'd/g').touch()
    (top / 'd/f').unlink(), (top / 'e').rmdir()

def check_chain(top):
    assert sorted(tree(top)) == ['d', 'd/g'], top

def deferred_changes_outlive_the_daemon():
    a, b = mount('a', ALWAYS), mount('b')
    for number in range(8):
        a.stat()
        worker = daemon(a)
        make_chain(a / str(number))
        os.kill(worker, signal.SIGKILL)
        check_chain(b / str(number))
    assert 'deferred operations' in log(a) and 'cannot complete' not in log(a)
    make_chain(a / 'last')
    sh(f'umount {a}')
    begun = time.monotonic()
    check_chain(b / 'last')
    assert time.monotonic() - begun < 10, 'the delegations have outlived the mount'

def stop_with_deferred_changes():
    """Leaves a stopped worker that has acknowledged a mkdir, and has not sent it."""
    a = mount('a', ALWAYS)
    worker = daemon(a)
    (a / 'd').mkdir(), os.statvfs(a), time.sleep(0.05)
    (a / 'd/late').mkdir()
    os.kill(worker, signal.SIGSTOP)

def continue_worker():
    os.kill(daemon(Path('/mnt/a')), signal.SIGCONT)

def deferred_change_has_arrived():
    assert os.listdir(mount_real('real') / 'd') == ['late']

def deferred_change_has_failed():
    a = Path('/mnt/a')
    fd = os.open(a / 'd', os.O_RDONLY)
    assert [error(os.fsync, fd), error(os.fsync, fd)] == [errno.EPERM, None]
    assert os.listdir(fd) == [] and '/d/late' in log(a)

def full_disk_is_reported():
    """Another mount fills the disk in the middle of a run of creates, at once or gradually."""
    a, b = mount('a', ALWAYS, f'{SERVER}:/small'), mount('b', source=f'{SERVER}:/small')
    def allocate():
        size = os.statvfs(b).f_bavail * os.statvfs(b).f_frsize + (1 << 20)
        sh(f'fallocate -l {size} {b}/filler || true; cat /dev/zero >> {b}/filler || true')
    for number, fill in enumerate([allocate, lambda: sh(f'cat /dev/zero > {b}/filler || true')]):
        top, made = a / str(number), []
        top.mkdir()
        for name in map(str, range(1_000_000)):
            if name == '300':
                filler = spawn(fill)
            failure = error((top / name).mkdir if len(made) % 2 else (top / name).touch)
            if failure: break
            made.append(name), time.sleep(0.001)
        finish(filler)
        assert failure == errno.ENOSPC and set(made) <= set(os.listdir(b / top.name)), failure
        (b / 'filler').unlink(), time.sleep(2)
    assert 'cannot complete' not in log(a), log(a)
