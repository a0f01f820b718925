# Permissions, times and removed directories, as ordinary users meet them.

def make(path, permissions, owner=(0, 0), size=0):
    if permissions & 0o40000: path.mkdir()
    else: path.write_bytes(bytes(size))
    os.chown(path, *owner), os.chmod(path, permissions & 0o7777)
    return path

def groups_across_pid_namespaces():
    """The caller is outside the mount's PID namespace, whose /proc is its own or the outer one."""
    start_volume('distributed')
    for name, flags in ('own', '--mount-proc --propagation unchanged'), ('outer', ''):
        place = Path('/mnt', name)
        sh(f'mkdir {place}; mount --bind {place} {place}; mount --make-shared {place}')
        helper = f'{LOCKSTEP} mount.glusterfs {SERVER}:/distributed {place} -o acl && echo && exec cat'
        plugin = subprocess.Popen(f"unshare --pid --fork {flags} sh -c '{helper}'", shell=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert plugin.stdout.readline()
        top = make(place / name, 0o40755)
        for group, directory in (2000, 'a'), (2001, 'b'), (2002, 'closed'): make(top / directory, 0o42770, (0, group))
        make(top / 'a' / 'shared', 0o660, (0, 2000), 10), make(top / 'a' / 'tree', 0o40770, (0, 2003))
        make(top / 'listed', 0o40700)
        sh(f'setfacl -m g:2001:rwx {top}/listed')
        def work():
            os.chdir(top)
            for number in range(8):
                Path(f'a/f{number}').write_text('text'), os.mkdir(f'a/d{number}'), os.symlink('f', f'a/s{number}')
                os.link(f'a/f{number}', f'b/l{number}'), os.rename(f'a/f{number}', f'b/f{number}')
                os.unlink(f'a/s{number}'), os.rmdir(f'a/d{number}'), Path(f'listed/{number}').touch()
            assert sorted(os.listdir('a')) == ['shared', 'tree'] and len(os.listdir('b')) == 16
            os.rename('a/tree', 'b/tree')
            with open('a/shared', 'r+') as file: file.write('x')
            os.truncate('a/shared', 1), os.utime('a/shared'), os.setxattr('a/shared', 'user.key', b'value')
            os.chown('b/f0', -1, 2003), os.chmod('b/f1', 0o2755)
            assert (os.stat('b/f0').st_gid, mode('b/f1')) == (2003, 0o2755)
            assert error(Path('closed/file').touch) == error(os.listdir, 'closed') == errno.EACCES
            assert error(os.chown, 'b/f0', -1, 2002) == error(os.chmod, 'a/shared', 0o666) == errno.EPERM
        as_user(work, groups=[2000, 2001, 2003])
        sh(f'umount {place}')
        plugin.communicate()

def users_set_id_bits():
    """A change by a user clears set-user-ID, and set-group-ID unless it only marks a file of that user's group."""
    def direct_write(path):
        os.pwrite(os.open(path, os.O_WRONLY | os.O_DIRECT), mmap.mmap(-1, 4096), 0)
    changes = {
        'write': lambda path: write(path, 0, b'x'),
        'write to a shard': lambda path: write(path, BLOCK, b'x'),
        'direct write': direct_write,
        'truncate': lambda path: os.truncate(path, 1),
        'open to truncate': lambda path: path.write_bytes(b''),
        'fallocate': lambda path: fallocate(path, 0, 0, 16384),
        'punch a hole': lambda path: fallocate(path, PUNCH_HOLE | KEEP_SIZE, 0, 4096),
        'zero a range': lambda path: fallocate(path, ZERO_RANGE, 0, 4096),
    }
    cases = [(0o6777, [], 0o777), (0o6666, [], 0o666), (0o2666, [], 0o666), (0o6666, [7], 0o2666), (0o6676, [7], 0o676)]
    for kind, place in each_volume():
        for path in place / 'file', mount_volume(kind, '-capable', 'capability') / 'other':
            for name, change in changes.items():
                if (kind, name) == ('dispersed', 'zero a range'): continue  # EOPNOTSUPP, as with GlusterFS.
                for before, groups, after in cases:
                    as_user(change, make(path, before, (5, 7), 8192), groups=groups)
                    assert mode(path) == after, (path, name, oct(before), groups, oct(mode(path)))
                change(make(path, 0o6666, (5, 7), 8192))
                assert mode(path) == 0o6666, (path, name)
        assert not any(mode(shard) & 0o6000 for shard in glob.glob(f'/srv/{kind}?/.shard/*'))

def users_permissions():
    for kind, place in each_volume():
        home, team = make(place / 'home', 0o40755, (1000, 1000)), make(place / 'team', 0o40770, (0, 2000))
        def work():
            os.chdir(home)
            for name in 'unreadable', 'replaced': os.mkdir(name, 0)
            os.rmdir('unreadable'), os.mkdir('new'), os.rename('new', 'replaced')
            os.mkdir('d'), Path('d/file').touch()
            opened = os.open('d', os.O_RDONLY)
            os.chmod('d', 0)
            assert os.listdir(opened) == ['file']
            file = os.open('locked', os.O_RDWR | os.O_CREAT, 0)
            os.write(file, b'text'), os.ftruncate(file, 2)
            assert os.pread(file, 9, 0) == b'te'
        as_user(work)
        def join_a_group():
            for groups in [], [2000]:
                os.seteuid(0), os.setgroups(groups), os.setegid(1000), os.seteuid(1000)
                (home / f'in{len(groups)}').touch()
            (team / 'file').touch()
        finish(spawn(join_a_group))

def users_times():
    is_recent = lambda time_s: abs(time.time() - time_s) < 600
    for kind, place in each_volume():
        for path in make(place / 'file', 0o660, (5, 1000), 10), make(place / 'directory', 0o40770, (5, 1000)):
            os.utime(path, (1, 1))
            def touch():
                assert error(os.utime, path, (2, 2)) == errno.EPERM
                os.utime(path)
            as_user(touch)
            found = os.stat(path)
            assert is_recent(found.st_mtime) and found.st_atime_ns == found.st_mtime_ns == found.st_ctime_ns, found
        file, other = place / 'file', mount_volume(kind, '-other')
        for change in lambda: write(file, 0, b'x'), lambda: write(file, BLOCK, b'x'), lambda: os.truncate(file, 5):
            os.utime(file, (1, time.time() + 86400))
            change()
            assert is_recent(os.stat(file).st_mtime)
            until(lambda: is_recent(os.stat(other / 'file').st_mtime), 10)
        for number in range(6):
            os.link(file, place / 'second'), (place / f'new{number}').touch()
            before = os.stat(file).st_ctime_ns
            os.rename(place / f'new{number}', place / 'second'), os.unlink(place / 'second')
            until(lambda: os.stat(other / 'file').st_ctime_ns > before, 10)

def removed_open_directories():
    for kind, place in each_volume():
        other = mount_volume(kind, '-other', 'acl')
        def replace(path): os.mkdir(path.with_name('new')), os.rename(path.with_name('new'), path)
        for number, remove in enumerate([os.rmdir, replace]):
            for opener, remover in (place, place), (other, other), (place, other):
                name = f'{number}-{opener.name}-{remover.name}'
                (opener / name).mkdir(0o750)
                opened, before = os.open(opener / name, os.O_RDONLY), os.stat(opener / name)
                remove(remover / name)
                until(lambda: os.fstat(opened).st_nlink == 0, 10)
                assert (os.fstat(opened).st_ino, os.fstat(opened).st_mode) == (before.st_ino, before.st_mode)
                assert os.listdir(opened) == os.listxattr(opened) == []
                os.fsync(opened)
                if opener == remover:
                    os.fchmod(opened, 0o700)
                    assert mode(opened) == 0o700 and error(lambda: os.mkdir('below', dir_fd=opened)) == errno.ENOENT
                if remove == replace: until(lambda: os.stat(opener / name).st_nlink > 0, 10)
                os.close(opened)
        (place / 'current').mkdir(), os.chdir(place / 'current'), os.rmdir(place / 'current')
        assert os.stat('.').st_nlink == 0 and os.listdir('.') == []
        os.chdir('/')


def writers_take_turns():
    """A mount gives up the lock that it keeps after a write as soon as another wants it, not after an idle second."""
    for kind, place in each_volume(['replicated', 'dispersed']):
        files = [os.open(top / 'file', os.O_CREAT | os.O_RDWR) for top in (place, mount_volume(kind, '-second'))]
        durations = []
        for turn in range(21):
            begun = time.monotonic()
            assert os.pread(files[turn % 2], 1, 0) == (bytes([turn - 1]) if turn else b'')
            os.pwrite(files[turn % 2], bytes([turn]), 0)
            durations.append(time.monotonic() - begun)
        assert sorted(durations)[10] < 0.5, durations
        for file in files: os.close(file)
