def describe(name):
    """What the bricks have of a file, apart from its gfid, times and placement."""
    def copy(path):
        found = os.lstat(path)
        names = {key.split('.')[1] + '.' + key.split('.')[-1] * key.startswith('trusted.glusterfs')
                 for key in os.listxattr(path) if not key.startswith('trusted.afr')}
        values = [os.getxattr(path, key) for key in sorted(os.listxattr(path)) if key.startswith(SHARD_XATTR)]
        contents = hashlib.md5(Path(path).read_bytes()).hexdigest() if found.st_size else ''
        return oct(found.st_mode), found.st_uid, found.st_gid, found.st_size, contents, sorted(names), [value.hex() for value in values]
    blocks = [name] + [f'.shard/{gfid(name)}.{index}' for index in shards(gfid(name))]
    return [(block.rpartition('.')[2] * (block != name), [copy(path) for path in on_bricks(block)]) for block in blocks]

def same_bricks():
    start()
    data = pattern(2 * BLOCK + 5000)
    def by_a_user(path):
        os.setuid(1000)
        write(path, BLOCK, b'x')
    steps = {
        'empty': lambda path: write(path, 0, b''),
        'small': lambda path: write(path, 0, b'text'),
        'one-block': lambda path: write(path, 0, data[:BLOCK]),
        'large': lambda path: write(path, 0, data),
        'sparse': lambda path: write(path, 5 * BLOCK - 1, b'ab'),
        'appended': lambda path: [write(path, 0, data[:BLOCK - 3]), write(path, 0, b'across', os.O_APPEND)],
        'overwritten': lambda path: [write(path, 0, data), write(path, BLOCK - 9, pattern(99, 1))],
        'shortened': lambda path: [write(path, 0, data), os.truncate(path, BLOCK + 7)],
        'shortened-to-the-base': lambda path: [write(path, 0, data), os.truncate(path, 7)],
        'emptied': lambda path: [write(path, 0, data), write(path, 0, b'new', os.O_TRUNC)],
        'lengthened': lambda path: [write(path, 0, b'text'), os.truncate(path, 9 * BLOCK)],
        'allocated': lambda path: [write(path, 0, b''), fallocate(path, 0, 0, 2 * BLOCK + 4096)],
        'punched': lambda path: [write(path, 0, data), fallocate(path, KEEP_SIZE | PUNCH_HOLE, BLOCK - 8192, 65536)],
        'made-by-mknod': lambda path: [os.mknod(path, 0o100604), write(path, BLOCK, b'x')],
        'fifo': os.mkfifo,
        'of-a-user': lambda path: finish(spawn(by_a_user, path)),
    }
    ours, real = mount_ours('v'), mount_real('real')
    for place in [ours, real]:
        sh(f'mkdir -m 777 {place}/{place.name}')
        for name, step in steps.items(): step(place / place.name / name)
    assert os.stat(ours / 'v/punched').st_blocks < os.stat(ours / 'v/large').st_blocks
    if not HAS_LEASES and sh('glusterfs --version').startswith('glusterfs 11'):
        # Its bricks return no pre-op attributes, so its client counts the blocks of a punched shard twice.
        assert os.stat(real / 'real/punched').st_blocks > os.stat(real / 'real/large').st_blocks
        del steps['punched']
    for name in steps:
        assert describe(f'v/{name}') == describe(f'real/{name}'), (name, describe(f'v/{name}'), describe(f'real/{name}'))
    for maker in ['v', 'real']:
        listing = f"find . -printf '%P %y %m %u %s %b\\n' -type f -exec md5sum {{}} + | sort"
        listings = [sh(f'cd {mount_ours(f"fresh-{maker}")}/{maker}; {listing}'), sh(f'cd {real}/{maker}; {listing}')]
        assert listings[0] == listings[1], listings
    assert gfid('.shard') == 'be318638-e8a0-4c6d-977d-7a937aa84806'
    for place in [ours, real]:
        large = place / 'v/large'
        assert sorted(os.listdir(place)) == ['real', 'v'] and error(os.stat, place / '.shard') == errno.EPERM
        assert error(os.mkdir, place / '.shard') == errno.EPERM and error(os.rename, large, place / '.shard') == errno.EPERM
        assert os.getxattr(large, 'glusterfs.gfid.string').decode() == gfid('v/large')
        assert os.getxattr(large, 'glusterfs.gfid') == uuid.UUID(gfid('v/large')).bytes
        assert not any('shard' in key for key in os.listxattr(large))
        assert error(os.getxattr, large, SHARD_XATTR + 'file-size') == errno.ENODATA
        assert error(os.setxattr, large, SHARD_XATTR + 'file-size', bytes(32)) == errno.EPERM
        assert error(os.removexattr, large, SHARD_XATTR + 'block-size') == errno.EPERM
        assert error(fallocate, large, KEEP_SIZE, 0, 9 * BLOCK) == errno.EOPNOTSUPP

def random_operations():
    """Compares a file with one in memory, under operations near the boundaries of its blocks."""
    start()
    path, model, choose = mount_ours('v', 'direct-io-mode=enable') / 'f', bytearray(), random.Random(1)
    near = lambda: max(0, choose.randrange(4) * BLOCK + choose.choice([0, 0, 1, -1, choose.randrange(-70000, 70000)]))
    def put(offset, data):
        model.extend(bytes(max(0, offset - len(model))))
        model[offset:offset + len(data)] = data
    write(path, 0, b'')
    for step in range(500):
        offset, length = near(), choose.choice([1, 4096, 100000, 100000, 100000, BLOCK + 9])
        action = choose.choice(['write', 'write', 'append', 'truncate', 'allocate', 'punch', 'zero', 'seek', 'link'])
        if action == 'write':
            write(path, offset, pattern(length, step), choose.choice([0, os.O_DSYNC]))
            put(offset, pattern(length, step))
        elif action == 'append':
            write(path, 0, pattern(length, step), os.O_APPEND)
            model += pattern(length, step)
        elif action == 'truncate':
            os.truncate(path, offset)
            put(offset, b'')
            del model[offset:]
        elif action == 'allocate':
            fallocate(path, 0, offset, length)
            put(offset + length, b'')
        elif action == 'punch':
            fallocate(path, KEEP_SIZE | PUNCH_HOLE, offset, length)
            model[offset:offset + length] = bytes(len(model[offset:offset + length]))
        elif action == 'zero':
            fallocate(path, ZERO_RANGE, offset, length)
            put(offset, bytes(length))
        elif action == 'link':
            os.link(path, f'{path}2')
            os.chmod(f'{path}2', 0o600)
            assert os.stat(f'{path}2').st_size == len(model)
            os.unlink(f'{path}2')
        else:
            with open(path, 'rb') as file:
                at = 0
                while at < len(model):
                    is_last = error(os.lseek, file.fileno(), at, os.SEEK_DATA) == errno.ENXIO
                    data = len(model) if is_last else os.lseek(file.fileno(), at, os.SEEK_DATA)
                    assert model.count(0, at, data) == data - at, (step, at, data)
                    at = data if is_last else os.lseek(file.fileno(), data, os.SEEK_HOLE)
                assert at == len(model)
        assert os.stat(path).st_size == len(model), (step, action)
        with open(path, 'rb', 0) as file:
            for offset in [max(0, offset - 200000), near()]:
                assert_same(os.pread(file.fileno(), 400000, offset), model[offset:offset + 400000], (step, action))
        assert all(index * BLOCK <= len(model) for index in shards(gfid('f'))), (step, action)
    assert_same(path.read_bytes(), model)
    assert_same(read_by_real('f'), model)

def deletion():
    start()
    ours, other, real = mount_ours('v'), mount_ours('other'), mount_real('real')
    data = pattern(2 * BLOCK + 9)
    def make(name, place=ours):
        write(place / name, 0, data)
        assert shards(gfid(name)) == [1, 2]
        return gfid(name)
    def is_deleted(file):
        try: until(lambda: not shards(file) and not markers(), 30)
        except AssertionError: raise AssertionError(f'left: {shards(file)}, {markers()}') from None
    for maker, remover in [(ours, ours), (real, ours), (ours, real)]:
        file = make('f', maker)
        os.unlink(remover / 'f')
        is_deleted(file)
        file = make('f', maker)
        write(remover / 'new', 0, b'new')
        os.rename(remover / 'new', remover / 'f')
        is_deleted(file)
        os.unlink(maker / 'f')
        time.sleep(1.1)
    assert gfid('.shard/.remove_me') == '77dd5a45-dbf5-4592-b31b-b440382302e9'
    file = make('f')
    os.link(ours / 'f', ours / 'linked')
    os.unlink(ours / 'f')
    until(lambda: not markers())
    assert_same(read_by_real('linked'), data)
    os.unlink(ours / 'linked')
    is_deleted(file)
    # An unlinked file keeps its shards, and can grow, while any client has it open.
    for holder in [ours, other, real]:
        file = make(holder.name)
        with open(holder / holder.name, 'r+b', 0) as held:
            os.unlink(ours / holder.name)
            time.sleep(2)
            assert struct.unpack('>4Q', os.getxattr(markers()[0], SHARD_XATTR + 'file-size')) == (len(data), 0, 0, 0)
            assert_same(held.read(), data, holder)
            if holder != real:
                os.pwrite(held.fileno(), b'more', 5 * BLOCK)
                assert os.pread(held.fileno(), 9, 5 * BLOCK) == b'more' and os.fstat(held.fileno()).st_size == 5 * BLOCK + 4
        is_deleted(file)
    with tempfile.TemporaryFile(dir=ours) as held:
        held.write(data)
        held.seek(0)
        assert_same(held.read(), data)
    is_deleted('*')
    write(ours / 'huge', 1 << 55, b'far')
    assert shards('*') == [(1 << 55) // BLOCK]
    os.unlink(ours / 'huge')
    is_deleted('*')
    # Each client finishes the deletion that the other had to postpone.
    for name, mount_remover, mount_finisher in [('a', mount_ours, mount_real), ('b', mount_real, mount_ours)]:
        file, remover = make(name), mount_remover(f'remover-{name}')
        write(ours / 'any', 0, b'')
        with open(other / name, 'r+b'):
            os.unlink(remover / name)
            sh(f'umount {remover}')
        time.sleep(1)
        assert shards(file) == [1, 2] and markers()
        os.stat(mount_finisher(f'finisher-{name}') / 'any')
        is_deleted(file)

def damage():
    start()
    place, data = mount_ours('maker'), pattern(2 * BLOCK)
    os.mkdir(place / 'd')
    for name in ['no-size', 'no-block-size', 'short-size', 'long-shard', 'intact']: write(place / 'd' / name, 0, data)
    sh(f'umount {place}')
    for path in on_bricks('d/no-size'): os.removexattr(path, SHARD_XATTR + 'file-size')
    for path in on_bricks('d/no-block-size'): os.setxattr(path, SHARD_XATTR + 'block-size', bytes(8))
    for path in on_bricks('d/short-size'): os.setxattr(path, SHARD_XATTR + 'file-size', bytes(5))
    long_shard = f'.shard/{gfid("d/long-shard")}.1'
    for path in on_bricks(long_shard): os.truncate(path, BLOCK + 1)
    place = mount_ours('v')
    for name, path in [(name, f'/d/{name}') for name in ['no-size', 'no-block-size', 'short-size']] + [('long-shard', f'/{long_shard}')]:
        before = describe(f'd/{name}')
        assert error((place / 'd' / name).read_bytes) == errno.EIO, name
        assert error(write, place / 'd' / name, BLOCK, b'x') == errno.EIO, name
        until(lambda: any(path in line and 'damaged' in line for line in log(place).splitlines()), 10)
        assert describe(f'd/{name}') == before, name
        os.unlink(place / 'd' / name)
    assert_same((place / 'd/intact').read_bytes(), data)

