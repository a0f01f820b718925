# Names and listings while bricks are down.

def makers(kept, spare):
    """The ways to give a name to something. `kept` and the files in `spare` are on subvolumes that stay."""
    return {
        'create': lambda path: os.close(os.open(path, os.O_CREAT | os.O_EXCL)),
        'mkdir': os.mkdir,
        'mknod': os.mkfifo,
        'symlink': lambda path: os.symlink('target', path),
        'link': lambda path: os.link(kept, path),
        'rename': lambda path: os.rename(spare.pop(), path),
    }

def hashes_to_last(kind, path):
    subvolume = os.getxattr(path.parent, f'dht.file.hashed-subvol.{path.name}').decode()
    return subvolume.endswith(f'-{KINDS[kind][2] - 1}')

def prepare_outage(kind, place):
    """Returns the names to create, each with its maker and whether its subvolume will be down."""
    for name in 'spare', 'old': (place / name).mkdir()
    spare = [path for number in range(120) if not hashes_to_last(kind, path := place / 'spare' / str(number))]
    for path in spare[:40]: path.touch()
    kept = next(path for number in range(99) if not hashes_to_last(kind, path := place / f'kept{number}'))
    kept.touch()
    names = [(maker, parent / f'{maker}{n}') for maker in makers(kept, spare) for parent in (place, place / 'old') for n in range(8)]
    return kept, spare[:40], [(maker, path, hashes_to_last(kind, path)) for maker, path in names]

def create_all(kept, spare, names):
    ways = makers(kept, spare)
    return [error(ways[maker], path) for maker, path, _ in names]

def outage_creates():
    """Exactly the names that hash to a running subvolume can be made, and they outlast the return of the other."""
    for kind, place in each_volume(['distributed', 'sharded', 'dispersed']):
        kept, spare, names = prepare_outage(kind, place)
        # After the rename, only a link file on a running subvolume leads to the data.
        source = next(path for n in range(99) if hashes_to_last(kind, path := place / f'source{n}'))
        linked = next(path for n in range(99) if not hashes_to_last(kind, path := place / f'linked{n}'))
        source.write_text('precious'), source.rename(linked)
        kill_bricks(kind, last_subvolume(kind), place)
        for (maker, path, is_down), found in zip(names, create_all(kept, spare, names)):
            assert found == (errno.ENOTCONN if is_down else None), (path, found)
        assert error(linked.write_text, 'other') == errno.ENOTCONN
        made = next(path for maker, path, is_down in names if maker == 'mkdir' and not is_down)
        for number in range(12):
            (made / f'd{number}').mkdir()
            (made / f'd{number}' / 'file').write_text(str(number))
        held = os.open(made / 'd0', os.O_RDONLY)
        restart_bricks(kind, place)
        os.link(linked, 'link', dst_dir_fd=held)
        fresh = mount_volume(kind, '-fresh')
        there = lambda path: fresh / path.relative_to(place)
        assert all(os.path.lexists(there(path)) != is_down for _, path, is_down in names)
        assert [(there(made) / f'd{number}' / 'file').read_text() for number in range(12)] == list(map(str, range(12)))
        assert there(linked).read_text() == (there(made) / 'd0' / 'link').read_text() == 'precious'
        assert all(os.path.isdir(f'{brick}/{made.relative_to(place)}/d11') for brick in brick_paths(kind))
        sh(f'rm -r {there(made)}')

def outage_creates_like_the_original():
    """GlusterFS's client makes the same names, and also overlooks a file whose link file is lost. Its listing, unlike ours,
    hides the outage."""
    for kind, place in each_volume(['distributed']):
        kept, spare, names = prepare_outage(kind, place)
        source = next(path for n in range(99) if hashes_to_last(kind, path := place / f'source{n}'))
        unlinked = next(path for n in range(99) if not hashes_to_last(kind, path := place / f'unlinked{n}'))
        source.touch(), source.rename(unlinked)
        sh(f'umount {place}; find {" ".join(brick_paths(kind))} -maxdepth 1 -name {unlinked.name} -perm 1000 -delete')
        place, real = mount_volume(kind), Path('/mnt/real')
        sh(f'mkdir {real}; glusterfs -s {SERVER} --volfile-id {kind} {real}')
        there = lambda path: real / path.relative_to(place)
        kill_bricks(kind, last_subvolume(kind), place)
        found = create_all(there(kept), list(map(there, spare)), [(maker, there(path), _) for maker, path, _ in names])
        for (_, path, is_down), outcome in zip(names, found): assert (outcome is None) != is_down, (path, outcome)
        assert error(os.stat, unlinked) == error(os.stat, there(unlinked)) == errno.ENOENT
        assert error(os.listdir, real / 'old') is None and error(os.listdir, place / 'old') == errno.ENOTCONN

def outage_directories():
    """A directory whose name hashes to the lost subvolume still leads to its other files, as with GlusterFS's client."""
    for kind, place in each_volume(['distributed', 'sharded', 'dispersed']):
        directory = next(path for n in range(99) if hashes_to_last(kind, path := place / f'd{n}'))
        directory.mkdir()
        file, new, *_ = [path.relative_to(place) for n in range(99) if not hashes_to_last(kind, path := directory / str(n))]
        (place / file).write_text('there')
        sh(f'sync {place / file}; mkdir /mnt/real-{kind}; glusterfs -s {SERVER} --volfile-id {kind} /mnt/real-{kind}')
        real, cold = Path(f'/mnt/real-{kind}'), mount_volume(kind, '-cold')
        kill_bricks(kind, last_subvolume(kind), place, cold, real)
        assert [(client / file).read_text() for client in (real, cold, place)] == ['there'] * 3
        (cold / new).write_text('new')
        assert (place / new).read_text() == 'new'

def read_names(entries):
    """The remaining names of a listing, and the error with which it ends."""
    names = []
    return names, error(lambda: names.extend(entry.name for entry in entries))

def fill(directory, count):
    """Makes more names than one READDIR of the kernel returns."""
    directory.mkdir()
    names = {f'{number:0250}' for number in range(count)}
    for name in names: (directory / name).touch()
    return names

def outage_listings():
    for kind, place in each_volume(['distributed', 'sharded', 'dispersed']):
        partial = mount_volume(kind, '-partial', 'partial-listings')
        names = fill(place / 'd', 400)
        (place / 'empty').mkdir()
        assert set(os.listdir(place / 'd')) == set(os.listdir(partial / 'd')) == names
        begun = os.scandir(place / 'd')
        next(begun)
        reachable = names - set(os.listdir(last_subvolume(kind)[0] + '/d'))
        kill_bricks(kind, last_subvolume(kind), place, partial)
        assert read_names(begun)[1] == errno.ENOTCONN
        listed, failure = read_names(os.scandir(place / 'd'))
        assert (set(listed), failure) == (reachable, errno.ENOTCONN), (len(listed), failure)
        assert error(os.listdir, place / 'empty') == error(os.listdir, place) == errno.ENOTCONN
        assert set(os.listdir(partial / 'd')) == reachable
        restart_bricks(kind, place)
        assert set(os.listdir(place / 'd')) == names

def listings_outlast_bricks():
    """A listing that is under way returns each name once if a replica dies, the bricks restart, or one is removed."""
    for kind, place in each_volume(['replicated']):
        names = fill(place / 'd', 1000)
        uncached = mount_volume(kind, '-uncached', 'cache-size=0')
        for victims in [[path] for path in brick_paths(kind)] + [brick_paths(kind)]:
            listing = os.scandir(uncached / 'd')
            first = next(listing).name
            kill_bricks(kind, victims, uncached)
            if len(victims) > 1: restart_bricks(kind, uncached)
            rest, failure = read_names(listing)
            assert (sorted([first] + rest), failure) == (sorted(names), None), (victims, len(rest), failure)
            restart_bricks(kind, uncached)
    for kind, place in each_volume(['distributed']):
        names = fill(place / 'd', 300)
        listing = os.scandir(place / 'd')
        first = next(listing).name
        remove = lambda verb: volume(f'remove-brick {kind} {SERVER}:{brick_paths(kind)[-1]} {verb}')
        remove('start')
        until(lambda: 'completed' in remove('status'), 300)
        remove('commit')
        rest, failure = read_names(listing)
        assert (sorted([first] + rest), failure) == (sorted(names), None), (len(rest), failure)


def listings_seek_back_after_removals():
    """Like Samba, it uses a part of each batch, removes that, and seeks back to the rest."""
    libc, buffer = ctypes.CDLL(None), ctypes.create_string_buffer(4096)
    def read_batch(fd):
        data = ctypes.string_at(buffer, libc.getdents64(fd, buffer, len(buffer)))
        while data:
            yield data[19:].split(b'\0')[0].decode(), int.from_bytes(data[8:16], sys.byteorder)
            data = data[int.from_bytes(data[16:18], sys.byteorder):]
    for kind, place in each_volume(['replicated', 'distributed']):
        names, listed = fill(place / 'd', 300), []
        fd = os.open(place / 'd', os.O_RDONLY)
        while batch := list(read_batch(fd))[:3]:
            for name in {name for name, _ in batch} - {'.', '..'}:
                listed.append(name), os.unlink(name, dir_fd=fd)
            os.lseek(fd, batch[-1][1], os.SEEK_SET)
        os.close(fd)
        assert sorted(listed) == sorted(names), len(listed)
