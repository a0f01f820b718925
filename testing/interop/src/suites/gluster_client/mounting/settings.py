
def health(place):
    return os.getxattr(place, 'system.lockstep.health').decode()

def status():
    return subprocess.run('/run/bin/lockstep status --json', shell=True, capture_output=True, text=True).stdout

def unservable_volfile():
    place, spare = mount('v', 'attribute-timeout=600,entry-timeout=600'), mount('spare')
    (place / 'f').write_text('text')
    cached, locked = os.open(place / 'f', os.O_RDONLY), os.open(place / 'lock', os.O_RDWR | os.O_CREAT)
    fcntl.lockf(locked, fcntl.LOCK_EX)
    assert os.pread(cached, 9, 0) == b'text'
    Path('/run/compression-on').touch()
    until(lambda: 'network.compression (features/cdc) is unsupported' in health(place))
    def is_held():
        for call in [lambda: os.pread(cached, 9, 0), lambda: os.write(locked, b'x'), lambda: os.listdir(place),
                     lambda: os.stat(place / 'f'), lambda: open(place / 'new', 'w')]:
            assert error(call) == errno.EIO
        said = status()
        assert 'setting-held' in said and 'features/cdc' in said, said
    is_held()
    kill(place)
    is_held()
    sh(f'mount.glusterfs --upgrade {place}')
    is_held()
    until(lambda: health(spare) != 'healthy')
    sh(f'umount {spare}')
    code, said = refused(f'mount -t glusterfs {SERVER}:/v {spare}')
    assert code == 32 and 'network.compression (features/cdc) is unsupported' in said, said
    Path('/run/compression-off').touch()
    until(lambda: health(place) == 'healthy')
    assert os.pread(cached, 9, 0) == b'text' and os.write(locked, b'x') == 1
    assert is_locked(mount('spare') / 'lock', 0)
    kill(place)
    assert health(place) == 'healthy' and 'setting-held' not in status()

def tuned_volfile():
    ours, real = mount('v'), mount_real('real')
    # A rename leaves a link that names a subvolume, which the original calls by its cache's name.
    for maker, reader in [(real, ours), (ours, real)]:
        for number in range(20):
            (maker / 'new').write_text(str(number))
            os.rename(maker / 'new', maker / f'{maker.name}-{number}')
        assert [(reader / f'{maker.name}-{number}').read_text() for number in range(20)] == [str(n) for n in range(20)]
    assert sorted(os.listdir(ours)) == sorted(os.listdir(real)) and len(os.listdir(ours)) == 40
    os.utime(ours / 'v-0', (5, 5))
    (ours / 'v-0').read_text()
    assert sh(f'stat --cached=never -c %X {mount("fresh")}/v-0') != '5\n', 'ctime.noatime is off'
    said = status()
    assert health(ours) == 'healthy' and 'setting-unsupported' not in said, said
    assert os.listdir(ours / '.snaps') == []

def option_classes():
    place = mount('v', 'enable-ino32,kernel-writeback-cache=yes,xlator-option=transport.address-family=inet,'
                  'x-systemd.automount,background-qlen=20,oom-score-adj=300,fuse-mountopts=noexec')
    real = mount_real('real', '--enable-ino32')
    (place / 'sub').mkdir()
    for number in range(10): (place / 'sub' / str(number)).write_text('text')
    for entry in os.scandir(place / 'sub'):
        assert entry.inode() == os.stat(entry.path).st_ino == os.stat(real / 'sub' / entry.name).st_ino < 1 << 32
    assert Path(f'/proc/{daemon(place)}/oom_score_adj').read_text() == '300\n'
    shown = sh(f'findmnt -no OPTIONS {place}')
    assert 'noexec' in shown and 'max_read=1048576' in shown, shown
    assert len(os.listdir(mount('sub', 'subdir-mount=sub'))) == 10
    half = mount('half', 'volume-name=v-replicate-0')
    assert set(os.listdir(half / 'sub')) < set(os.listdir(place / 'sub'))
    for number in range(10): (place / f'placed-{number}@v-dht:v-replicate-0').write_text('text')
    assert all((it / f'placed-{number}').read_text() == 'text' for it in [real, half] for number in range(10))
    strict = mount('strict', 'xlator-option=*replicate*.quorum-type=fixed,xlator-option=*replicate*.quorum-count=2')
    assert 'matches no translator' not in log(strict)
    os.mkdir('/mnt/no')
    for option in ['worm', 'thin-client', 'transport=rdma', 'xlator-option=*dht.xattr-name=a']:
        code, said = refused(f"mount -t glusterfs {SERVER}:/v /mnt/no -o '{option}'")
        assert code == 1 and f'{option} is unsupported' in said and not os.path.ismount('/mnt/no'), said

def file_capabilities():
    NAME, RAW = 'security.capability', bytes.fromhex('0100000200200000' + '00' * 12)
    ours, plain, real = mount('v', 'capability,acl'), mount('plain'), mount_real('real', '--capability')
    def program(place, name):
        sh(f'cp /bin/true {place}/{name}; chmod 777 {place}/{name}')
        os.setxattr(place / name, NAME, RAW)
        assert os.getxattr(place / name, NAME) == RAW and NAME in os.listxattr(place / name)
        return place / name
    program(ours, 'kept')
    sh(f'setfacl -m u:7:r {ours}/kept')
    assert os.getxattr(real / 'kept', NAME) == RAW
    for name in os.listxattr(plain / 'kept'): os.getxattr(plain / 'kept', name)
    assert error(os.getxattr, plain / 'kept', NAME) == errno.ENODATA
    assert error(os.setxattr, plain / 'kept', NAME, RAW) == errno.EOPNOTSUPP
    changes = ['echo >> {}', 'echo 1<> {}', 'dd if=/dev/zero of={} count=1 conv=notrunc status=none', 'truncate -s 9 {}',
               'fallocate -l 1M {}']
    for number, change in enumerate(changes):
        for user in [0, 7]:
            for writer in [ours, plain]:
                name = f'{writer.name}-{number}-{user}'
                path = program(ours, name)
                subprocess.run(change.format(writer / name), shell=True, check=True, user=user, group=user)
                assert error(os.getxattr, path, NAME) == errno.ENODATA, (change, user, writer)
                assert NAME not in os.listxattr(path)
    os.chown(program(ours, 'given'), 7, 7)
    assert error(os.getxattr, ours / 'given', NAME) == errno.ENODATA
