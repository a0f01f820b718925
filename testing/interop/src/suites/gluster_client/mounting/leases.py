# What mounts with default options cache under leases of our bricks.

def view(place):
    """Names, attributes and contents."""
    there = [place / name for name in 'fgh' if (place / name).exists()]
    about = lambda file: (file.name, file.stat().st_mode, file.stat().st_nlink, file.stat().st_size, os.listxattr(file), file.read_text())
    return sorted(os.listdir(place)), [about(file) for file in there]

def real_clients_changes():
    ours, real, local = [mount('a'), mount('b')], mount_real('real'), Path('/run/local')
    local.mkdir()
    for change in 5 * [
        'echo one > f; sync f', 'echo two 1<> f; sync f', 'echo more >> f; sync f', 'chmod 600 f', 'ln f g', 'truncate -s 2 g',
        'touch -r f /run/time; printf TW 1<> f; sync f; touch -r /run/time f', 'setfattr -n user.a -v b f',
        'mv g h', 'echo new > g; sync g', 'mv g f', 'mkdir d', 'rmdir d', 'rm f h',
    ]:
        sh(f'cd {local}; {change}'), sh(f'cd {real}; {change}')
        for place in ours * 2: assert view(place) == view(local), (change, view(place), view(local))

def open_reader():
    """A file that stays open follows changes that leave the mtime as it was."""
    a, b = mount('a'), mount('b')
    (a / 'f').write_text('first')
    reader = os.open(a / 'f', os.O_RDONLY)
    for text in b'one', b'two', b'longer', b'LONGER', b'x', b'y', b'z':
        (b / 'f').write_bytes(text), os.utime(b / 'f', (1, 1))
        # By then the file is leased again.
        if text == b'z': time.sleep(2), (a / 'f').stat()
        assert (os.pread(reader, 99, 0), os.lseek(reader, 0, os.SEEK_END)) == (text, len(text)), text

def unfinished_change():
    """Once another mount has seen a change, the mount that makes it shows it too, although the call has not returned."""
    a, b = mount('a'), mount('b')
    # The process that makes the change gets no CPU time when its reply arrives.
    processor = {min(os.sched_getaffinity(0))}
    def crowd():
        os.sched_setaffinity(0, processor)
        while True: pass
    def slowly(change, file, begun):
        os.sched_setaffinity(0, processor), os.nice(19), file.stat(), begun.set()
        change(file)
    spawn(crowd)
    changes = 30 * [(lambda file: os.chown(file, 7, 7), lambda file: file.stat().st_uid == 7), (os.unlink, lambda file: not file.exists())]
    for number, (change, shows) in enumerate(changes):
        name, begun = f'{number}/f', multiprocessing.Event()
        (a / name).parent.mkdir(), (a / name).touch()
        changer = spawn(slowly, change, a / name, begun)
        begun.wait()
        while not shows(b / name): pass
        assert shows(a / name), name
        finish(changer)

def own_writes():
    """A file's pages outlast the mount's own writes, but not another client's. stat(2) always has the true mtime."""
    a, b, page = mount('a'), mount('b'), 4096
    fd = os.open(a / 'f', os.O_RDWR | os.O_CREAT)
    os.write(fd, bytes(256 * page)), os.pread(fd, 256 * page, 0)
    before = counts(a)['requests']
    for number in range(100):
        os.pwrite(fd, b'a' * page, number * page)
        assert os.pread(fd, page, (255 - number) * page) == bytes(page)
    assert counts(a)['requests'] - before < 350, 'the pages were read again'
    for letter in b'bcdefg':
        began, text = time.time(), bytes([letter])
        os.pwrite(fd, text, 0), os.pread(fd, 1, page)
        assert os.fstat(fd).st_mtime >= began - 0.02
        os.pwrite(fd, text, 0), os.pread(fd, 1, page), os.pwrite(fd, text, 0)
        with open(b / 'f', 'r+b') as other: other.seek(page), other.write(text)
        assert os.pread(fd, 1, page) == text
        # By then the file is leased again.
        time.sleep(letter % 2 * 2)

def own_writes_beside_a_reader():
    """A writer reads what it has written, although another thread makes the kernel drop that page and read it again."""
    a, stop = mount('a'), multiprocessing.Event()
    fd = os.open(a / 'f', os.O_RDWR | os.O_CREAT | os.O_DSYNC)
    os.write(fd, bytes(1 << 20))
    def disturb():
        while not stop.is_set(): os.fstat(fd), os.pread(fd, 4096, 0)
    others = [spawn(disturb) for _ in range(2)]
    for number in range(3000):
        page = number.to_bytes(4, 'big') * 1024
        os.pwrite(fd, page, 0)
        assert os.pread(fd, 4096, 0) == page, number
    stop.set(), finish(*others)
