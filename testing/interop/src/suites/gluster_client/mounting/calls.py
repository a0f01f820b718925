
# Calls to bricks and FUSE requests for each operation, on a 2 x 2 volume with a warm path.

def put(path, flags):
    fd = os.open(path, os.O_WRONLY | flags)
    os.write(fd, bytes(4096))
    os.close(fd)

def create(path): put(path, os.O_CREAT)

def long_listing(path):
    assert len([entry.stat(follow_symlinks=False) for entry in os.scandir(path)]) == 20

# Each row: a name, the budgets of calls and of requests, the setup, and the operation.
OPERATIONS = [
    ('stat', 0, 0, create, os.stat),
    ('missing name', 0, 0, os.path.exists, os.path.exists),
    ('create, write 4 KiB, close', 6, 6, None, create),
    ('overwrite 4 KiB', 4, 5, create, lambda path: put(path, 0)),
    ('mkdir', 8, 2, None, os.mkdir),
    ('unlink', 4, 2, create, os.unlink),
    ('rename', 8, 2, create, lambda path: os.rename(path, f'{path}.new')),
]

def counts_of_real(place):
    sent = sh(f"cat {place}/.meta/graphs/active/v-client-*/private | sed -n 's/^msgs_sent *= *//p'")
    return {'calls': sum(map(int, sent.split())), 'requests': 0}

def cost(place, count, operation, path):
    """Calls and requests, with those that are deferred."""
    root = os.open(place, os.O_RDONLY)
    counted = (lambda: counts(root)) if count is counts else lambda: count(place)
    time.sleep(0.06)
    os.stat(path.parent)
    before = counted()
    operation(path)
    time.sleep(0.06)
    after = counted()
    os.close(root)
    # Reading the counts is a request.
    return after['calls'] - before['calls'], after['requests'] - before['requests'] - 1

def worst_cost(place, count, prepare, operation, budget):
    """Of several names, which hash to different subvolumes. Each has three tries: a kernel timeout may run out in the middle."""
    directory = Path(tempfile.mkdtemp(dir=place))
    worst = (0, 0)
    for name in 'abcd':
        path, tries = directory / name, []
        while len(tries) < 3 and not any(calls <= budget[0] and requests <= budget[1] for calls, requests in tries):
            sh(f'rm -rf {path} {path}.new')
            # The first lookup of a removed directory's name goes to the bricks.
            if tries: os.path.exists(path)
            if prepare: prepare(path), os.path.exists(path)
            tries.append(cost(place, count, operation, path))
        worst = tuple(map(max, worst, min(tries)))
    return worst

def twenty_files():
    """Creates the files through another mount, so that this one has nothing cached."""
    other = mount('other', 'cache-size=0')
    for name in 'abc':
        (other / name).mkdir()
        for number in range(20): create(other / name / str(number))

def listing_cost(place, count):
    return min((os.stat(place / name), cost(place, count, long_listing, place / name))[1] for name in 'abc')

def call_budget():
    twenty_files()
    place = mount('v')
    rows = [(what, worst_cost(place, counts, *work, (calls, requests)), calls, requests) for what, calls, requests, *work in OPERATIONS]
    rows += [('ls -l of 20 files', listing_cost(place, counts), 4, 5), ('the same again', listing_cost(place, counts), 0, 5)]
    for what, (calls, requests), *budget in rows:
        print(f'{what:28} {calls:2} calls (budget {budget[0]}), {requests} FUSE requests (budget {budget[1]})')
    assert all(spent[0] <= calls and spent[1] <= requests for _, spent, calls, requests in rows)

def calls_beside_the_real_client():
    twenty_files()
    sh(f'mkdir /mnt/real; glusterfs -s {SERVER} --volfile-id v /mnt/real')
    clients = [(Path('/mnt/real'), counts_of_real), (mount('v'), counts)]
    rows = [(what, *(worst_cost(*client, *work, (0, 0))[0] for client in clients)) for what, _, _, *work in OPERATIONS]
    rows.append(('ls -l of 20 files', *(listing_cost(*client)[0] for client in clients)))
    for what, real, ours in rows: print(f'{what:28} the real client {real:2} calls, ours {ours:2}')
    # Ours confirms a missing name on all four bricks, where the real client trusts a layout that a rebalance may have changed.
    # Unlink and rename also confirm their names and the layout under a lock: otherwise they can remove a file that another client has just made.
    assert all(ours <= real + {'missing name': 2, 'mkdir': 2, 'unlink': 20}.get(what, 0) for what, real, ours in rows)

def leases_outlast_timeouts():
    """Cached results outlast a lease term without new calls, and another client's changes are still visible at once."""
    place, real = mount('v'), mount_real('real')
    # Its first look at the root comes after it has mounted, and would recall a lease that has just been used for a change.
    real.stat(), time.sleep(2)
    (place / 'd').mkdir()
    (place / 'd/f').write_text('one')
    look = lambda: (sorted(os.listdir(place / 'd')), (place / 'd/f').read_text(), (place / 'd/g').exists())
    assert look() == look() == (['f'], 'one', False)
    time.sleep(7)
    before = counts(place)['calls']
    assert look() == (['f'], 'one', False)
    assert counts(place)['calls'] == before
    with open(place / 'd/f', 'rb', 0) as reader:
        for name in 'fg':
            with open(real / 'd/new', 'w') as new: new.write('two'), new.flush(), os.fsync(new)
            os.rename(real / 'd/new', real / 'd' / name)
        assert look() == (['f', 'g'], 'two', True)
        assert reader.read() == b'one', 'an open file outlives its name'

def killed_in_a_recall():
    """The daemon dies while its notification waits for a directory that one of its own requests has locked."""
    place, stopped, third = mount('v'), mount('stopped'), mount('third', 'cache-size=0')
    (place / 'd').mkdir()
    # Both are to hold a lease: a listing right after the change would end the first.
    time.sleep(2)
    os.listdir(stopped / 'd')
    os.kill(daemon(stopped), signal.SIGSTOP)
    creators = [spawn(create, place / 'd/f')]
    time.sleep(0.2)
    creators.append(spawn(create, third / 'd/g'))
    until(lambda: '(notify) D' in sh(f'cat /proc/{daemon(place)}/task/*/stat || true'), 6)
    kill(place)
    os.kill(daemon(stopped), signal.SIGCONT)
    finish(*creators)
    assert sorted(os.listdir(place / 'd')) == ['f', 'g']

def set_id_bits():
    """Every data change by another user clears the set-ID bits."""
    for place in mount('v'), mount('direct', 'direct-io-mode=yes'):
        for change in 'echo x >>', 'truncate -s 1', ': >', 'fallocate -l 8192':
            create(place / 'f')
            os.chmod(place / 'f', 0o6777)
            sh(f"setpriv --reuid 1 --regid 1 --clear-groups sh -c '{change} {place}/f'")
            assert os.stat(place / 'f').st_mode & 0o7777 == 0o777, (place, change)

def small_caches():
    """Far more files than sessions and the kernel may keep; evicted entries must not be served from a cache."""
    place, other = mount('v', 'cache-size=1,lru-limit=100'), mount('other')
    for number in range(3000): (place / str(number)).touch()
    for number in range(0, 3000, 100): os.truncate(other / str(number), 1)
    assert sum(entry.stat().st_size for entry in os.scandir(place)) == 30

def renames_over_files():
    """With each of the two names and the two files on either subvolume."""
    os.chdir(mount('v'))
    for n in range(64):
        Path(f'a{n}').write_text(str(n)), os.rename(f'a{n}', f'b{n}'), os.rename(f'b{n}', 'last')
        assert os.listdir() == ['last'] and Path('last').read_text() == str(n)
    # A user renames files of root's, and files of its own in a sticky directory.
    sh('mkdir -m 777 open; mkdir -m 1777 sticky; cd open; touch $(seq 16)')
    work = 'mv open/$n open/b$n; touch sticky/$n; mv sticky/$n sticky/b$n; mv sticky/b$n sticky/last'
    sh(f"setpriv --reuid 1 --regid 1 --clear-groups sh -ec 'for n in $(seq 16); do {work}; done'")
    before = counts('.')['calls']
    os.fsync(os.open('.', os.O_RDONLY))
    assert counts('.')['calls'] >= before + 8, 'every brick opens and syncs the directory'
