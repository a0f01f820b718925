def writers_at_once():
    start()
    ours, other, real = mount_ours('v'), mount_ours('other'), mount_real('real')
    stripe, data = 100000, pattern(6 * BLOCK)
    def fill(path, turn, turns):
        with open(path, 'r+b', 0) as file:
            for offset in range(turn * stripe, len(data), turns * stripe):
                os.pwrite(file.fileno(), data[offset:offset + stripe], offset)
            os.fsync(file.fileno())
    # GlusterFS's client computes the size from its own cache, so it shares only a file that does not grow.
    for name, size, places in [('shared', len(data), [ours, real, other]), ('growing', 0, [ours, ours, other, other])]:
        write(ours / name, 0, b'')
        os.truncate(ours / name, size)
        finish(*[spawn(fill, place / name, turn, len(places)) for turn, place in enumerate(places)])
        assert_same(read_by_real(name), data, name)
        assert_same((mount_ours(f'reader-{name}') / name).read_bytes(), data, name)
    def append(path, writer):
        with open(path, 'ab', 0) as file:
            for number in range(100): file.write(bytes([writer, number]) * 15000)
    write(ours / 'log', 0, b'')
    finish(*[spawn(append, place / 'log', writer) for writer, place in enumerate([ours, ours, other, other])])
    found = read_by_real('log')
    records = [found[at:at + 30000] for at in range(0, len(found), 30000)]
    assert sorted(records) == [bytes([writer, number]) * 15000 for writer in range(4) for number in range(100)]

def page_caches():
    """A write to a shard reaches another mount's cached pages: at once under leases, otherwise after the timeouts."""
    start()
    reader, writers = mount_ours('v'), [mount_ours('other'), mount_real('real')]
    write(writers[0] / 'f', BLOCK, b'....')
    os.truncate(writers[0] / 'f', 9 * BLOCK)
    with open(reader / 'f', 'rb', 0) as held:
        for turn, writer in enumerate(writers):
            with open(writer / 'f', 'r+b', 0) as file:
                for offset in [BLOCK, (3 + turn) * BLOCK]:
                    time.sleep(2.5)
                    read = lambda: os.pread(held.fileno(), 4, offset)
                    for number in range(5):
                        text = b'%d%03d' % (turn, number)
                        assert read() == read() != text
                        os.pwrite(file.fileno(), text, offset)
                        until(lambda: read() == text, 0 if HAS_LEASES else 5)
    for number, writer in enumerate(writers):
        read = lambda: (reader / 'f').read_bytes()[BLOCK]
        assert read() != number
        write(writer / 'f', BLOCK, bytes([number]))
        assert read() == number
    before = os.stat(writers[1] / 'f').st_mtime_ns
    write(reader / 'f', BLOCK, b'later')
    assert os.stat(writers[1] / 'f').st_mtime_ns > before
    with open(reader / 'f', 'r+b', 0) as file:
        os.pwrite(file.fileno(), b'copied', BLOCK)
        os.utime(file.fileno(), (7, 7))
    assert os.stat(mount_real('fresh') / 'f').st_mtime == 7
    write(reader / 'small', 0, b'text')
    before = os.stat(reader / 'small').st_mtime_ns
    os.truncate(reader / 'small', 0)
    assert os.stat(reader / 'small').st_mtime_ns > before

def only_small_files():
    """GlusterFS's client reads a volume on which no file has a second block, and no write has grown one."""
    start()
    path = mount_ours('v') / 'f'
    path.touch()
    os.truncate(path, 5000)
    write(path, 0, pattern(5000))
    assert_same(read_by_real('f'), pattern(5000))

def mapped_and_direct():
    """The last page of a mapping is written back in part, which a descriptor with O_DIRECT would refuse."""
    import mmap
    start()
    file = os.open(mount_ours('v') / 'f', os.O_RDWR | os.O_CREAT | os.O_DIRECT)
    os.ftruncate(file, 5000)
    with mmap.mmap(file, 0) as pages:
        pages[:] = pattern(5000)
        pages.flush()
        assert_same(read_by_real('f'), pattern(5000))
        os.unlink(os.readlink(f'/proc/self/fd/{file}'))
        pages[-1] = 1
        pages.flush()
    os.close(file)

def without_shard_directory():
    start(is_sharded=False)
    (mount_ours('plain') / '.shard').touch()
    volume('set v features.shard on')
    path = mount_ours('v') / 'f'
    path.touch()
    os.truncate(path, 5000)
    assert error(write, path, 0, b'x') == errno.EIO

def switched_on():
    """Each file keeps the block size, or the lack of one, with which it was created."""
    start(is_sharded=False)
    place, data, files = mount_ours('v'), pattern(3 * BLOCK), {}
    def create_with(name, block_size):
        def is_applied():
            (place / name).unlink(missing_ok=True)
            write(place / name, 0, b'')
            key, path = SHARD_XATTR + 'block-size', on_bricks(name)[0]
            return (struct.unpack('>Q', os.getxattr(path, key))[0] if key in os.listxattr(path) else None) == block_size
        until(is_applied)
        files[name] = open(place / name, 'ab', 0)
        files[name].write(data[:BLOCK + 1])
    create_with('whole', None)
    volume('set v features.shard on')
    create_with('small-blocks', BLOCK)
    volume('set v features.shard-block-size 8MB')
    create_with('large-blocks', 2 * BLOCK)
    for (name, file), expected in zip(files.items(), [[], [1, 2], [1]]):
        file.write(data[BLOCK + 1:])
        os.fsync(file.fileno())
        assert shards(gfid(name)) == expected, name
        assert_same((place / name).read_bytes(), data, name)
        assert_same(read_by_real(name), data, name)
    os.mkdir(place / 'below')
    write(mount('below', source=f'{SERVER}:/v/below', helper=f'{LOCKSTEP} mount.glusterfs') / 'f', 0, data)
    assert_same(read_by_real('below/f'), data)

def daemon_killed():
    """Every append is in the file once, although the mount's worker is killed again and again."""
    start()
    place, stop, count = mount_ours('v'), multiprocessing.Event(), multiprocessing.Value('i', 0)
    record = lambda number: pattern(30011, number)
    def append():
        with open(place / 'log', 'ab', 0) as file:
            while not stop.is_set() and count.value < 4000:
                assert file.write(record(count.value)) == len(record(0))
                count.value += 1
    writer = spawn(append)
    for _ in range(7):
        time.sleep(random.uniform(0.05, 0.3))
        kill(place)
    until(lambda: count.value * len(record(0)) > 2 * BLOCK)
    stop.set()
    finish(writer)
    assert_same(read_by_real('log'), b''.join(map(record, range(count.value))))

