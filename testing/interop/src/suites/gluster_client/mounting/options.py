# The command line, its options, and signals.

def fstab():
    with open('/etc/fstab', 'w') as file: file.write(f'{SERVER}:/v\t/mnt/a glusterfs defaults,_netdev 0 0\n')
    a = Path('/mnt/a')
    sh('mkdir /mnt/a; mount -f /mnt/a')
    assert not a.is_mount()
    sh('mount -a; mount -a; echo text > /mnt/a/file')
    assert daemon(a) and sh('findmnt -no SOURCE,FSTYPE /mnt/a').split() == [f'{SERVER}:/v', 'fuse.glusterfs']
    assert (mount('b') / 'file').read_text() == (mount_real('real') / 'file').read_text() == 'text\n'
    sh('umount /mnt/a')
    until(lambda: not daemon(a) and not daemon(a, '--daemon'))
    status, said = refused(f'mount -t glusterfs {SERVER}:/other /mnt/a')
    assert status == 32 and 'no volume `other`' in said and not a.is_mount(), said

def backup_servers():
    os.mkdir('/mnt/a')
    assert 'refused' in refused('mount -t glusterfs localhost:/v /mnt/a')[1]
    a = mount('a', 'backup-volfile-servers=gluster-02-servers:gluster-00-servers', 'localhost:/v')
    (a / 'file').write_text('text')

def volfile_has_changed():
    until(lambda: 'v has changed' in log(Path('/mnt/a')))

def restarts_without_glusterd():
    kill(Path('/mnt/a'))
    assert Path('/mnt/a/file').read_text() == 'text'

def acl():
    a, plain = mount('a', 'acl'), mount('plain')
    user = 'setpriv --reuid 1234 --regid 1234 --clear-groups'
    sh(f'cd {a}; echo text > file; chmod 600 file; mkdir shared; setfacl -dm u:1234:rw shared')
    assert 'Permission denied' in refused(f'{user} cat {a}/file')[1]
    sh(f'setfacl -m u:1234:r {a}/file')
    assert sh(f'{user} cat {a}/file') == 'text\n'
    assert 'Permission denied' in refused(f'{user} truncate -s 0 {a}/file')[1]
    sh(f'umask 077; touch {a}/shared/new; echo text | {user} tee {a}/shared/new')
    sh(f'setfacl -b {a}/file')
    assert 'Permission denied' in refused(f'{user} cat {a}/file')[1]
    assert 'not supported' in refused(f'setfacl -m u:1234:r {plain}/file')[1]

def direct_io():
    data = os.urandom(1 << 20)
    for mode, cached_bytes in ('enable', 0), ('disable', len(data)):
        file = mount(mode, f'direct-io-mode={mode}') / mode
        file.write_bytes(data)
        assert file.read_bytes() == data
        assert int(sh(f'fincore -bno RES {file}')) == cached_bytes, mode
        with open(file, 'r+') as opened: assert mmap.mmap(opened.fileno(), 0)[:] == data

def timeouts():
    places = [mount(f't{s}', f'attribute-timeout={s},entry-timeout={s},negative-timeout={s}') for s in (0, 2, 600)]
    other = mount('other')
    (other / 'file').touch(0o600)
    look = lambda place: ((place / 'file').stat().st_mode & 0o777, (place / 'new').exists())
    assert [look(place) for place in places] == [(0o600, False)] * 3
    (other / 'file').chmod(0o644), (other / 'new').touch()
    assert look(places[0]) == (0o644, True)
    until(lambda: look(places[1]) == (0o644, True))
    assert look(places[2]) == (0o600, False)

def subdirectory():
    whole = mount('whole')
    (whole / 'some/where').mkdir(parents=True), (whole / 'some/where/old').touch()
    a = mount('a', source=f'{SERVER}:/v/some/where')
    (a / 'new').mkdir(), (a / 'new/file').write_text('text')
    kill(a)
    assert sorted(os.listdir(a)) == ['new', 'old'] and os.statvfs(a).f_blocks == os.statvfs(whole).f_blocks
    assert (whole / 'some/where/new/file').read_text() == 'text'
    for below, why in ('none', 'No such file'), ('some/where/old', 'not a directory'):
        assert why in refused(f'mkdir -p /mnt/b; mount -t glusterfs {SERVER}:/v/{below} /mnt/b')[1]

def subdirectory_of_snaps():
    """The source has the form of a snapshot's."""
    whole = mount('whole', source=f'{SERVER}:/snaps')
    (whole / 'a/b/c').mkdir(parents=True)
    a = mount('a', source=f'{SERVER}:/snaps/a/b')
    assert os.listdir(a) == ['c']
    kill(a)
    (a / 'new').touch()
    assert sorted(os.listdir(whole / 'a/b')) == ['c', 'new']

def allowed_subdirectory():
    ours = lambda below: f'mkdir -p /mnt/b; mount -t glusterfs {SERVER}:/v{below} /mnt/b'
    # Bricks learn of an option a moment after the command has returned.
    until(lambda: subprocess.run(ours('') + ' 2>/dev/null && umount /mnt/b', shell=True).returncode)
    for below in '', '/some', '/other', '/some/where/..':
        assert 'Authentication failed' in refused(ours(below))[1], below
    assert 'subdirectory for mount "/none" is not found' in refused(ours('/none'))[1]
    a, real = mount('a', 'attribute-timeout=0,entry-timeout=0', f'{SERVER}:/v/some/where/'), mount_real('real', '--subdir-mount=/some/where')
    for place, name in (a, 'ours'), (real, 'real'):
        sh(f'set -e; cd {place}; mkdir new; echo text > new/file; mv new/file moved; ln moved {name}; rm moved; rmdir new; chmod 750 .')
        kill(a)
    for place in a, real:
        assert sh(f'cd {place}; stat -c "%i %a" .; grep . *') == '1 750\nold:old\nours:text\nreal:text\n', place

def subdirectory_taken_away():
    until(lambda: error(os.listdir, '/mnt/a') == errno.ENOTCONN)

def read_only():
    (mount('other') / 'file').write_text('text')
    a = mount('a', 'ro')
    assert (a / 'file').read_text() == 'text'
    assert {error(open, a / 'file', 'a'), error(os.mkdir, a / 'new'), error(os.unlink, a / 'file')} == {errno.EROFS}

def sigterm():
    a = mount('a')
    with open(a / 'file', 'w') as file:
        os.kill(daemon(a, '--daemon'), signal.SIGTERM)
        until(lambda: 'cannot unmount after a stop signal' in log(a))
        kill(a)
        file.write('text')
    os.kill(daemon(a, '--daemon'), signal.SIGTERM)
    until(lambda: not daemon(a) and not daemon(a, '--daemon'))
    assert os.listdir(a) == [] and (mount('a') / 'file').read_text() == 'text'

def interrupted_locks():
    def wait(lock):
        signal.signal(signal.SIGUSR1, lambda *_: sys.exit(0))
        lock(open(a / 'file', 'r+'), fcntl.LOCK_EX)
        sys.exit('it has got the lock')
    a, b = mount('a'), mount('b')
    for lock in fcntl.lockf, fcntl.flock:
        with open(b / 'file', 'w') as file:
            lock(file, fcntl.LOCK_EX)
            told, shot = spawn(wait, lock), spawn(wait, lock)
            patient = spawn(lambda: lock(open(a / 'file', 'r+'), fcntl.LOCK_EX))
            until(lambda: waiters(a) == 3)
            os.kill(told.pid, signal.SIGUSR1), shot.kill()
            finish(told), shot.join(60)
            assert shot.exitcode == -signal.SIGKILL and patient.is_alive()
            lock(file, fcntl.LOCK_UN)
            finish(patient)
        until(lambda: not is_locked(b / 'file', 0))

def many_waiters():
    def count():
        with open(a / 'lock', 'r+') as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            (a / 'count').write_text(str(int((a / 'count').read_text()) + 1))
    a = mount('a')
    threads = [threading.Thread(target=count, daemon=True) for _ in range(300)]
    with open(a / 'lock', 'w') as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        for thread in threads: thread.start()
        until(lambda: waiters(a) == len(threads))
        (a / 'count').write_text('0')
    until(lambda: not any(thread.is_alive() for thread in threads), 120)
    assert (a / 'count').read_text() == str(len(threads))

def close_beside_a_waiter():
    """Closing a file drops the locks that the process holds on it, but not those that it waits for."""
    a, b = mount('a'), mount('b')
    theirs, ours = open(b / 'file', 'w'), open(a / 'file', 'w')
    fcntl.lockf(theirs, fcntl.LOCK_EX, 1, 0), fcntl.lockf(ours, fcntl.LOCK_EX, 1, 1)
    waiter = threading.Thread(target=fcntl.lockf, args=(ours, fcntl.LOCK_EX, 1, 0), daemon=True)
    waiter.start()
    until(lambda: waiters(a) == 1)
    open(a / 'file').close(), theirs.close()
    until(lambda: not waiter.is_alive())
    assert [is_locked(b / 'file', start) for start in (0, 1)] == [True, False]
