
# What an administrator can see and ask for through a mount.

def introspection():
    place, real = Path('/mnt/ours'), mount_real('real')
    command = f'{os.readlink("/sbin/mount.glusterfs")} glusterfs -s {SERVER} --volfile-id=v --pid-file=/run/ours.pid'
    assert 'thin-client' in refused(f'mkdir {place}; {command} --thin-client {place}')[1]
    sh(f'{command} --acl {place}')
    pid = int(Path('/run/ours.pid').read_text())
    assert sh(f'pgrep -of "volfile-id[= ]v .*[/]mnt/ours"').split() == [str(pid)]

    def compare_with_the_original():
        for name in ['v-client-0', 'v-replicate-0']:
            ours, theirs = (mount / '.meta/graphs/active' / name for mount in (place, real))
            lines = (ours / 'private').read_text().splitlines()
            assert lines and set(lines) <= set((theirs / 'private').read_text().splitlines()), lines
            assert (ours / 'type').read_text() == (theirs / 'type').read_text()
        top = place / '.meta/graphs/active'
        assert (top / 'v-replicate-0/subvolumes/1/name').read_text() == 'v-client-1\n'
        assert {'remote-host', 'password'} & set(os.listdir(top / 'v-client-0/options')) == {'remote-host'}

    compare_with_the_original()
    with open(place / '.meta/version') as kept_open:
        kill(place)
        assert 'Lockstep' in kept_open.read()
    compare_with_the_original()
    assert '.meta' not in os.listdir(place)
    assert error(os.mkdir, place / '.meta/new') == error(os.unlink, place / '.meta/version') == errno.EPERM

    os.kill(pid, signal.SIGUSR1)
    dumps = lambda: [Path(file).read_text() for file in glob.glob(f'/var/run/gluster/glusterdump.{pid}.dump.*')]
    until(lambda: any('DUMP-END-TIME' in text for text in dumps()))
    assert '[xlator.protocol.client.v-client-0.priv]\nconnected=1\n' in dumps()[0], dumps()
    assert 'itable.active_size=1\n' in dumps()[0] and 'use_readdirp=1\n' in dumps()[0], dumps()
    assert (place / '.meta/root/options/mountpoint').read_text() == f'{place}\n'
    (place / 'still-mounted').touch()

def misplaced_files(place, real):
    """Renames files of another user away from their subvolume, and has each migrated."""
    directory, owner = place / 'moved', (36, 36)
    directory.mkdir()
    is_home = lambda file: os.getxattr(directory, f'dht.file.hashed-subvol.{file.name}') in os.getxattr(file, 'glusterfs.pathinfo')
    misplaced = []
    for number in range(64):
        (directory / 'new').write_text('contents')
        os.chown(directory / 'new', *owner)
        file = (directory / 'new').rename(directory / f'file{number}')
        if not is_home(file): misplaced.append(file)
        if len(misplaced) == 2: break
    assert len(misplaced) == 2
    for file in misplaced:
        with open(file, 'a') as kept_open:
            os.setxattr(file, 'trusted.distribute.migrate-data', b'force')
            kept_open.write(' and more')
        assert is_home(file) and (real / 'moved' / file.name).read_text() == 'contents and more'
        assert (file.stat().st_uid, file.stat().st_gid) == owner
        assert error(os.setxattr, file, 'trusted.distribute.migrate-data', b'force') == errno.EEXIST

def virtual_xattrs():
    place, real = mount('a', 'aux-gfid-mount'), mount_real('real')
    (place / 'dir').mkdir()
    names = [f'File{number}' for number in range(8)]
    for name in names: (place / 'dir' / name).write_text(name)

    def words(path, key):
        # The original lists bricks in the order of their replies.
        return sorted(os.getxattr(path, key).rstrip(b'\0').replace(b'(', b' ( ').replace(b')', b' ) ').split())

    def compare(path, key):
        assert words(place / path, key) == words(real / path, key), (key, os.getxattr(place / path, key), os.getxattr(real / path, key))

    compare('dir', 'glusterfs.pathinfo')
    for name in names:
        for key in ['pathinfo', 'node-uuid', 'list-node-uuids']: compare(f'dir/{name}', f'trusted.glusterfs.{key}')
        compare('dir', f'dht.file.hashed-subvol.{name}')
        compare('dir', f'glusterfs.get_real_filename:{name.upper()}')
        by_gfid = place / '.gfid' / os.getxattr(place / 'dir' / name, 'glusterfs.gfid.string').decode()
        assert by_gfid.read_text() == name
    assert 'Permission denied' in refused(f'setpriv --reuid 1234 cat {by_gfid}')[1]
    assert error(os.stat, place / '.gfid/nonsense') == errno.ENOENT
    root = place / '.gfid/00000000-0000-0000-0000-000000000001'
    assert os.listdir(root) == ['dir'] and os.getxattr(root, 'glusterfs.gfid.string', follow_symlinks=False).endswith(b'01')
    os.setxattr(place, 'trusted.io-stats-dump', b'counted')
    assert 'BytesWritten : 40\n' in Path('/var/run/gluster/counted.v').read_text()
    assert error(os.setxattr, place, 'trusted.io-stats-dump', b'../file') == errno.EINVAL
    misplaced_files(place, real)
    os.setxattr(place / 'dir', 'distribute.fix.layout', b'yes')
    assert error(os.setxattr, place / 'dir' / names[0], 'distribute.fix.layout', b'yes') == errno.ENOTDIR
    assert sorted(os.listdir(real / 'dir')) == names

def local_bricks():
    bricks, place = [Path('/mnt/brick0'), Path('/mnt/brick1')], Path('/mnt/local')
    chain = 'volume p{0} type storage/posix option directory {1} end-volume volume l{0} type features/locks subvolumes p{0} end-volume\n'
    text = ''.join(chain.format(*pair) for pair in enumerate(bricks)) + 'volume r type cluster/replicate subvolumes l0 l1 end-volume\n'
    Path('/run/local.vol').write_text(text)
    place.mkdir()
    assert '/mnt/brick0' in refused(f'mount -t glusterfs /run/local.vol {place}')[1]
    for brick in bricks: brick.mkdir(parents=True)
    sh(f'mount -t glusterfs /run/local.vol {place}')
    (place / 'file').write_text('contents')
    assert [(brick / 'file').read_text() for brick in bricks] == ['contents'] * 2
    assert glob.glob('/var/run/gluster/local-bricks.*')
    sh(f'umount {place}')
    until(lambda: not glob.glob('/var/run/gluster/local-bricks.*'))

DIRECTORIES = [Path(f'/mnt/a/d{number}') for number in range(12)]

def make_directories():
    mount('a', 'cache-size=0,attribute-timeout=0,entry-timeout=0')
    for directory in DIRECTORIES: directory.mkdir()

def change_directories_with_a_subvolume_down():
    until(lambda: 'up = 0' in Path('/mnt/a/.meta/graphs/active/v-replicate-1/private').read_text())
    changed = [directory for directory in DIRECTORIES if error(os.setxattr, directory, 'user.key', b'value') is None]
    assert 0 < len(changed) < len(DIRECTORIES), 'a change needs exactly the subvolume that is the MDS'
    os.chmod('/mnt/a', 0o711)
    print(*(directory.name for directory in changed))

def look_at_directories():
    until(lambda: 'connected = 0' not in sh('cat /mnt/a/.meta/graphs/active/v-client-?/private'))
    for directory in DIRECTORIES: directory.stat()

def write_to_another_volume_of_that_name():
    until(lambda: 'Volume-ID different' in log(Path('/mnt/a')))
    assert error(Path('/mnt/a/file').touch) == errno.ENOTCONN
