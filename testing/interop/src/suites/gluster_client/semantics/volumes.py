# The kinds of volume, and faults of their bricks.
import traceback  # Another user may not be able to load it, to report a failure.

# The words of `volume create`, the bricks of one subvolume, and the number of subvolumes.
KINDS = {
    'replicated': ('replica 2', 2, 1),
    'distributed': ('', 1, 3),
    'sharded': ('replica 2', 2, 2),
    'dispersed': ('disperse 3 redundancy 1', 3, 2),
}

def brick_paths(kind):
    return [f'/srv/{kind}{number}' for number in range(KINDS[kind][1] * KINDS[kind][2])]

def start_volume(kind):
    """Starts a volume that is named after its kind."""
    volume(f'create {kind} {KINDS[kind][0]} ' + ' '.join(f'{SERVER}:{path}' for path in brick_paths(kind)) + ' force')
    if kind == 'sharded': volume('set sharded features.shard on features.shard-block-size 4MB')
    volume(f'start {kind}')
    until(lambda: len(brick_pids(kind)) == len(brick_paths(kind)))

def brick_pids(kind):
    rows = (line.split() for line in volume(f'status {kind}').splitlines() if line.startswith('Brick') and ' Y ' in line)
    return {row[1].split(':')[1]: int(row[-1]) for row in rows}

def mount_volume(kind, name='', options='defaults'):
    return mount(kind + name, options, f'{SERVER}:/{kind}', f'{LOCKSTEP} mount.glusterfs')

def each_volume(kinds=KINDS):
    """Yields each kind with a mount of such a volume."""
    for kind in kinds:
        print(kind)
        start_volume(kind)
        yield kind, mount_volume(kind)
        volume(f'stop {kind}')

def await_connections(place, count):
    """Without any brick, `.meta` cannot be reached."""
    states = lambda: sh(f'cat {place}/.meta/graphs/active/*-client-?/private 2>&1 || true')
    until(lambda: states().count('connected = 1') == count)

def kill_bricks(kind, paths, *places):
    pids = brick_pids(kind)
    for path in paths: os.kill(pids[path], signal.SIGKILL)
    for place in places: await_connections(place, len(pids) - len(paths))
    until(lambda: not set(paths) & set(brick_pids(kind)))

def last_subvolume(kind):
    return brick_paths(kind)[-KINDS[kind][1]:]

def restart_bricks(kind, *places):
    volume(f'start {kind} force')
    for place in places: await_connections(place, len(brick_paths(kind)))

def as_user(call, *arguments, uid=1000, groups=()):
    """Runs a function in a process of another user, whose primary group has the same number."""
    def run():
        os.setgroups(groups), os.setgid(uid), os.setuid(uid)
        call(*arguments)
    finish(spawn(run))

def mode(path):
    return os.stat(path).st_mode & 0o7777

