# Write-behind, prefetching and bulk recalls on our bricks.

def calls_of(place, work):
    before = counts(place)['calls']
    work()
    return counts(place)['calls'] - before

def calls_of_small_writes(place, name, flags=0, loses_direct=False):
    fd, data = os.open(place / name, os.O_WRONLY | os.O_CREAT | flags), os.urandom(512 * 400)
    # The bricks keep O_DIRECT. The kernel now leaves it out of its requests, as when it writes a mapped page back.
    if loses_direct: fcntl.fcntl(fd, fcntl.F_SETFL, 0)
    calls = calls_of(place, lambda: [os.write(fd, data[at:at + 512]) for at in range(0, len(data), 512)])
    os.close(fd)
    assert (place / name).read_bytes() == data
    return calls

def writes_are_merged():
    a = mount('a')
    for flags, is_merged in (0, True), (os.O_APPEND, True), (os.O_DSYNC, False), (os.O_DIRECT, False):
        calls = calls_of_small_writes(a, str(flags), flags)
        assert calls < 400 if is_merged else calls >= 800, (flags, calls)
    assert calls_of_small_writes(a, 'once-direct', os.O_DIRECT, loses_direct=True) >= 800

def writes_are_not_merged():
    assert calls_of_small_writes(mount('b'), 'off') >= 800

def buffered_file(path, flags=0):
    """Opens a new file, and leaves it with a buffered write, mode and mtime."""
    path.parent.mkdir()
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | flags)
    os.write(fd, b'sent '), os.write(fd, b'buffered')
    return fd

def check_buffered_file(path):
    found, = [entry.stat() for entry in os.scandir(path.parent)]
    assert (found.st_size, path.read_text()) == (13, 'sent buffered'), (path, found)

def buffered_changes_are_visible():
    a = mount('a')
    for number, reader in enumerate(20 * [a, mount('b'), mount_real('real')]):
        fd = buffered_file(a / f'{number}/f')
        check_buffered_file(reader / f'{number}/f')
        os.close(fd)

def buffers_outlive_the_daemon():
    """Another mount waits for the successor, which replays the changes."""
    a, b = mount('a'), mount('b')
    for number in range(8):
        worker = daemon(a)
        fd = buffered_file(a / f'{number}/f', number % 2 * os.O_APPEND)
        os.kill(worker, signal.SIGKILL)
        check_buffered_file(b / f'{number}/f')
        os.close(fd)
    assert 'replaying' in log(a)

def buffered_errors_are_reported():
    a = mount('a')
    for number, restarts in enumerate([False, True]):
        fd = buffered_file(a / f'{number}/f')
        other = os.open(a / f'{number}/f', os.O_WRONLY)
        # The bricks' file system refuses this offset.
        until(lambda: os.pwrite(fd, b's', 0) and not error(os.pwrite, fd, b'x', 1 << 60))
        assert os.fstat(fd).st_size == 13
        if restarts: kill(a)
        assert [error(os.write, fd, b'!') for _ in range(2)] == [errno.EFBIG, None]
        assert [error(os.fsync, fd), error(os.fsync, fd), error(os.close, fd)] == [errno.EFBIG, None, None]
        assert error(os.close, other) == errno.EFBIG
        assert (a / f'{number}/f').read_text() == 'sent buffered!'

def leased_files(writer, reader, count):
    (writer / 'd').mkdir()
    for number in range(count): (writer / f'd/{number}').write_text('old')
    # No other client gets a lease on a file that has just been changed.
    time.sleep(2)
    return [f'd/{name}' for name in os.listdir(reader / 'd')]

def prefetched_files_follow_changes():
    a, b = mount('a'), mount('b')
    names = leased_files(a, b, 20)
    read = lambda some: {(b / name).read_text() for name in some}
    assert read(names[:2]) == {'old'}
    assert calls_of(b, lambda: read(names[2:14])) < 12
    (a / names[14]).write_text('new'), (b / names[15]).write_text('new')
    assert (read(names[14:16]), read(names[16:])) == ({'new'}, {'old'})

def leases_are_returned_in_bulk():
    """The remover lists nothing, and so announces no tree."""
    a, b = mount('a'), mount('b')
    names = leased_files(a, b, 400)
    calls = calls_of(b, lambda: [(a / name).unlink() for name in names])
    assert calls < 80 and not any((b / name).exists() for name in names), calls

def a_tree_takes_one_recall():
    """The holder answers each of the four bricks once, and keeps what it has cached beside the tree."""
    import shutil
    a, b = mount('a'), mount('b')
    kept = leased_files(a, b, 10)
    for remove in lambda top: sh(f'rm -r {top}'), shutil.rmtree, lambda top: sh(f'find {top} -delete'):
        names = [f'p/tree/{x}/{y}/{z}' for x in range(4) for y in range(4) for z in range(8)]
        for name in names: (a / name).parent.mkdir(parents=True, exist_ok=True), (a / name).write_text('old')
        time.sleep(2)
        sh(f'tar cf - -C {b} p d | wc -c')
        time.sleep(0.1)
        recalls = calls_of(b, lambda: remove(a / 'p/tree'))
        print(recalls, 'recalls')
        # The last rmdir changes the parent, and the first unlink's recall may overtake the tree's on its two bricks.
        assert recalls <= 4 + 4 + 2 and not any((b / name).exists() for name in names), recalls
        assert calls_of(b, lambda: [(b / name).stat() for name in kept]) == 0

def streams_outlive_the_daemon():
    """Small and large appends, beyond the first shard if there are any. Each kind of client reads them at once."""
    a, readers = mount('a'), [mount('b'), mount_real('real')]
    for size, count in (700, 600), (1 << 20, 12):
        fd, expected = os.open(a / str(size), os.O_WRONLY | os.O_CREAT), bytearray(os.urandom(5 << 20))
        os.write(fd, expected)
        for kills in True, False, True:
            # A file that was read by others is not leased again at once.
            time.sleep(1.5)
            worker, data = daemon(a), os.urandom(size * count)
            for at in range(0, len(data), size): assert os.write(fd, data[at:at + size]) == size
            if kills: os.kill(worker, signal.SIGKILL)
            expected += data
            for reader in readers: assert (reader / str(size)).read_bytes() == expected, (size, kills, reader)
        os.close(fd)
    assert 'replaying' in log(a)

def large_directories():
    """5,000 names are to this cache what 100,000 are to the default one."""
    def costs(count):
        a = mount(f'{count}', 'cache-size=4')
        (a / str(count)).mkdir()
        names = [f'{a}/{count}/{number}' for number in range(count)]
        each = lambda work: calls_of(a, lambda: list(map(work, names))) / count
        create = each(lambda name: os.close(os.open(name, os.O_CREAT | os.O_EXCL)))
        sh(f'umount {a}; sleep 2'), mount(f'{count}', 'cache-size=4')
        listed = lambda: [entry.stat().st_size for entry in os.scandir(a / str(count))]
        found = create, calls_of(a, listed) / count, each(lambda name: os.rename(name, name + 'r'))
        assert len(listed()) == count
        return *found, each(lambda name: os.unlink(name + 'r'))
    small, large = costs(500), costs(5000)
    print('calls to create, list, rename and unlink:', [f'{cost:.2f}' for cost in small + large])
    assert all(cost < other + 0.3 for cost, other in zip(large, small))
