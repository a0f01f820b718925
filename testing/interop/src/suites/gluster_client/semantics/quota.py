# Directory quota with buffered writes, and on sharded volumes.

def quota_allows_write_behind():
    """With the default timeouts, writes are buffered while there is room, and the write that exceeds the limit fails itself."""
    for kind, place in each_volume():
        (place / 'tenant').mkdir()
        for words in 'enable', 'limit-usage /tenant 102MB': volume(f'quota {kind} {words}')
        fd = os.open(place / 'tenant/file', os.O_WRONLY | os.O_CREAT)
        def calls_of_a_stream():
            before = counts(place)['calls']
            for _ in range(1024): os.write(fd, bytes(512))
            return counts(place)['calls'] - before
        # The crawls of quota and self-heal contend for the file at first.
        assert any(calls_of_a_stream() < 1024 for _ in range(20))
        log = os.open(place / 'tenant/log', os.O_WRONLY | os.O_CREAT)
        for _ in range(4): os.write(log, b'early')
        failure = next(filter(None, (error(os.write, fd, pattern(MIB)) for _ in range(200))), None)
        # Either call may fail, but not close(2) after a write that has succeeded.
        error(os.write, log, pattern(MIB)), error(os.write, log, pattern(MIB)), os.close(log)
        accepted = os.lseek(fd, 0, os.SEEK_CUR) / MIB
        os.close(fd)
        stored = (place / 'tenant/file').stat().st_size / MIB
        assert failure == errno.EDQUOT and 100 <= accepted <= stored <= 106, (failure, accepted, stored)

def quota_counts_shards():
    for kind, place in each_volume(['sharded', 'dispersed']):
        volume(f'set {kind} features.shard on features.shard-block-size 4MB')
        place = mount_volume(kind, '-sharded')
        quota = lambda words: volume(f'quota {kind} {words}')
        def used_mib(path):
            return int(quota(f'list {path} --xml').split('<used_space>')[1].split('<')[0]) / MIB
        def await_usage(path, mib): until(lambda: abs(used_mib(path) - mib) < 0.1, 30)
        def fill(path, flags=0):
            """Writes until the limit is reached, and checks that this is neither early nor late."""
            fd = os.open(path, os.O_WRONLY | os.O_CREAT | flags)
            failure = next(filter(None, (error(os.write, fd, pattern(MIB)) for _ in range(40))), None)
            os.close(fd)
            assert failure == errno.EDQUOT and 13 <= os.stat(path).st_blocks / 2048 <= 14.2, (failure, os.stat(path))
        tenant, free = place / 'tenant', place / 'free'
        (tenant / 'below').mkdir(parents=True), free.mkdir()
        image = tenant / 'below' / 'image'
        image.write_bytes(pattern(9 * MIB))
        for words in 'enable', 'soft-timeout 0', 'hard-timeout 0', 'limit-usage /tenant 14MB', 'limit-usage / 200MB':
            quota(words)
        await_usage('/tenant', 9), await_usage('/', 9)
        fill(image, os.O_APPEND)
        os.truncate(image, 13 * MIB + 7), os.truncate(image, 5 * MIB), await_usage('/tenant', 5)
        os.truncate(image, 0), os.truncate(image, 100 * MIB), await_usage('/tenant', 0)
        fill(image)
        fallocate(image, PUNCH_HOLE | KEEP_SIZE, 0, 100 * MIB), await_usage('/tenant', 0)
        assert error(fallocate, image, 0, 0, 100 * MIB) == errno.EDQUOT and used_mib('/tenant') <= 14
        image.rename(free / 'image'), await_usage('/tenant', 0)
        (free / 'image').write_bytes(bytes(20 * MIB))
        assert error(os.rename, free / 'image', image) == error(os.link, free / 'image', image) == errno.EDQUOT
        await_usage('/', 20)
        quota('limit-usage / 10MB')
        (free / 'image').unlink(), await_usage('/', 0)
        until(lambda: not glob.glob(f'/srv/{kind}?/.shard/*.*'))
        if kind == 'sharded':
            quota('limit-usage / 200MB')
            sh(f'mkdir /mnt/real; glusterfs -s {SERVER} --volfile-id {kind} /mnt/real')
            assert 'quota exceeded' in refused('dd if=/dev/zero of=/mnt/real/tenant/real bs=1M count=40 oflag=sync')[1]
            assert 12 <= used_mib('/tenant') <= 15

