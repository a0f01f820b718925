# Shared by the checks of sharding. Arguments: the check, the program `lockstep`, and the servers' implementation.
import ctypes, hashlib, struct, uuid

LOCKSTEP, HAS_LEASES = sys.argv[2], sys.argv[3] == 'Lockstep'
MIB = 1 << 20
BLOCK = 4 * MIB
SHARD_XATTR = 'trusted.glusterfs.shard.'
KEEP_SIZE, PUNCH_HOLE, ZERO_RANGE = 1, 2, 16

def volume(words):
    return sh(f'gluster --mode=script volume {words}')

def await_bricks(count):
    until(lambda: sum(line.startswith('Brick') and ' Y ' in line for line in volume('status v').splitlines()) == count)

def start(is_sharded=True):
    """Starts a 2 x 2 volume, on which GlusterFS's client caches and delays nothing."""
    volume('create v replica 2 ' + ' '.join(f'{SERVER}:/srv/b{number}' for number in range(4)) + ' force')
    volume('set v stat-prefetch off quick-read off write-behind off open-behind off')
    volume('set v features.shard-block-size 4MB')
    if is_sharded: volume('set v features.shard on')
    volume('start v')
    await_bricks(4)

def mount_ours(name, options='defaults'):
    return mount(name, options, helper=f'{LOCKSTEP} mount.glusterfs')

def read_by_real(name):
    """A file's contents through a new mount of GlusterFS's client."""
    place = mount_real(f'judge-{uuid.uuid4()}')
    try: return (place / name).read_bytes()
    finally: sh(f'umount {place}')

def on_bricks(pattern):
    """The matching paths on all bricks, without link files."""
    def is_data(path):
        try: return os.lstat(path).st_mode & 0o7777 != 0o1000
        except FileNotFoundError: return False
    return sorted(filter(is_data, glob.glob(f'/srv/b?/{pattern}')))

def gfid(name):
    return str(uuid.UUID(bytes=os.getxattr(on_bricks(name)[0], 'trusted.gfid')))

def shards(of):
    return sorted({int(path.rsplit('.', 1)[1]) for path in on_bricks(f'.shard/{of}.*')})

def markers():
    return on_bricks('.shard/.remove_me/*')

def write(path, offset, data, flags=0):
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | flags, 0o640)
    try: assert os.pwrite(fd, data, offset) == len(data)
    finally: os.close(fd)

def fallocate(path, mode, offset, length):
    with open(path, 'r+b') as file:
        if ctypes.CDLL(None, use_errno=True).fallocate(file.fileno(), mode, ctypes.c_long(offset), ctypes.c_long(length)):
            raise OSError(ctypes.get_errno(), 'fallocate')

def pattern(length, seed=0):
    return random.Random(seed).randbytes(length)

def assert_same(found, expected, what=''):
    if found != expected:
        first = next((at for at, (a, b) in enumerate(zip(found, expected)) if a != b), None)
        raise AssertionError(f'{what}: {len(found)} bytes, {len(expected)} expected; the first that differs is {first}')

