

# Changes of names and attributes.

def identity(path):
    found = os.lstat(path)
    return [getattr(found, f'st_{field}') for field in 'ino mode nlink uid gid size blocks mtime_ns ctime_ns'.split()]

def tree(root):
    describe = lambda path: (*identity(path)[1:5], path.is_file() and path.read_bytes())
    return {str(path.relative_to(root)): describe(path) for path in root.rglob('*')}

def random_change(rng):
    """A function that makes the same change below any root."""
    name, other = ('/'.join(rng.choices('abc', k=rng.randint(1, 3))) for _ in range(2))
    data, mode = rng.randbytes(rng.choice([0, 0, 10, 5000, 200_000])), rng.choice([0o700, 0o755, 0o2775])
    return rng.choice(4 * [
        lambda root: (root / name).mkdir(),
        lambda root: (root / name).write_bytes(data),
        lambda root: (root / name).unlink(),
        lambda root: (root / name).rmdir(),
    ] + [
        lambda root: (root / name).chmod(mode if (root / name).is_dir() else mode & 0o777),
        lambda root: os.chown(root / name, 3, mode),
        lambda root: (root / name).rename(root / other),
        lambda root: os.listdir(root / name),
    ])

def change_like_a_local_tree(place, reader, rounds):
    """Every operation must have the result that it has on a local file system."""
    rng, local = random.Random(30), Path(tempfile.mkdtemp())
    (place / 't').mkdir()
    for _ in range(rounds):
        for _ in range(300):
            change = random_change(rng)
            outcomes = error(change, place / 't'), error(change, local)
            assert outcomes[0] == outcomes[1], (outcomes, change.__code__)
        assert tree(reader / 't') == tree(local)

def names_change_like_local_ones():
    change_like_a_local_tree(mount('a'), mount('b'), 12)

def chmod_shows_in_the_acl():
    path = mount('a', 'acl') / 'f'
    fd = os.open(path, os.O_WRONLY | os.O_CREAT)
    sh(f'setfacl -m u:5:rwx {path}')
    for others in range(8):
        os.write(fd, b'x'), os.write(fd, b'x'), os.fchmod(fd, 0o770 + others)
        assert os.getxattr(fd, 'system.posix_acl_access')[-6] == others

def full_disk_is_reported():
    """Another mount fills the disk in the middle of a run of creates, at once or gradually."""
    a, b = mount('a', source=f'{SERVER}:/small'), mount('b', source=f'{SERVER}:/small')
    def allocate():
        size = os.statvfs(b).f_bavail * os.statvfs(b).f_frsize + (1 << 20)
        sh(f'fallocate -l {size} {b}/filler || true; cat /dev/zero >> {b}/filler || true')
    for number, fill in enumerate([allocate, lambda: sh(f'cat /dev/zero > {b}/filler || true')]):
        top, made = a / str(number), []
        top.mkdir()
        for name in map(str, range(1_000_000)):
            if name == '300':
                filler = spawn(fill)
            failure = error((top / name).mkdir if len(made) % 2 else (top / name).touch)
            if failure: break
            made.append(name), time.sleep(0.001)
        finish(filler)
        assert failure == errno.ENOSPC and set(made) <= set(os.listdir(b / top.name)), failure
        (b / 'filler').unlink(), time.sleep(2)
