# What an ordinary user does on an NFS mount, and the server's view of it. The arguments name a function and its own.
import fcntl, itertools, os, subprocess, sys, time
from pathlib import Path

MOUNT, EXPORT = Path('/mnt/nfs'), Path('/srv/shared/export')
# The writer appends the time of each completed round. The reader notes how many it has judged.
ROUNDS, JUDGED, STOP, DONE = (Path('/tmp', name) for name in ['rounds', 'judged', 'stop', 'done'])
USER, TEAM = 1500, 1600

def become_user():
    os.setgroups([TEAM]), os.setgid(USER), os.setuid(USER)
    os.chdir(MOUNT)

def record(number):
    return f'{number:9}\n'.encode() * 100

def check_semantics():
    become_user()
    # The owner writes through an open file whatever its mode, as cp and git do.
    for mode, exclusive in itertools.product([0o444, 0], [0, os.O_EXCL]):
        path = Path(f'mode-{mode:o}-{exclusive}')
        fd = os.open(path, os.O_CREAT | os.O_RDWR | exclusive, mode)
        os.write(fd, b'written'), os.fsync(fd), os.ftruncate(fd, 5), os.close(fd)
        assert path.stat().st_mode & 0o777 == mode
        path.chmod(0o644)
        assert path.read_bytes() == b'writt'
    subprocess.run('./program', check=True)
    Path('team/file').write_text('by a supplementary group'), os.chown('team/file', -1, TEAM)
    Path('first').write_text('linked'), os.link('first', 'second'), os.rename('first', 'third'), os.symlink('third', 'link')
    assert Path('link').read_text() == 'linked' and os.stat('second').st_nlink == 2
    try: os.open('program', os.O_WRONLY)
    except PermissionError: pass
    else: assert False, "root's file can be written"
    # Later replies of this listing are read after the names of earlier ones are gone.
    removed = [os.unlink(entry) for entry in os.scandir('many')]
    assert len(removed) == 600, f'{len(removed)} of 600 names were listed'

def write():
    become_user()
    os.mkdir('names')
    with open('records', 'wb', buffering=0) as records, open(ROUNDS, 'w', buffering=1) as rounds:
        fcntl.lockf(records, fcntl.LOCK_EX | fcntl.LOCK_NB)
        for number in itertools.count():
            records.write(record(number)), os.fsync(records.fileno())
            # Nothing syncs the name, so a power cut during the sleep loses it unless the server has made it durable.
            os.close(os.open(f'names/{number}', os.O_CREAT | os.O_WRONLY))
            print(time.monotonic(), file=rounds)
            if STOP.exists(): break
            time.sleep(0.5)
    DONE.write_text(str(number + 1))

def rounds():
    return [float(line) for line in ROUNDS.read_text().split()] if ROUNDS.exists() else []

def await_condition(holds):
    deadline = time.monotonic() + 240
    while not holds():
        errors = Path('/run/writer.log').read_text()
        assert not errors and time.monotonic() < deadline, errors or 'the writer is stuck'
        time.sleep(0.3)

def await_writer():
    """Prints the longest pause since the previous call."""
    begun = len(rounds())
    await_condition(lambda: len(rounds()) > begun + 4)
    times, first = rounds(), int(JUDGED.read_text()) if JUDGED.exists() else 0
    JUDGED.write_text(str(len(times) - 1))
    print(max(later - earlier for earlier, later in itertools.pairwise(times[first:])))

def stop_writer():
    STOP.touch()
    await_condition(lambda: DONE.exists() and DONE.read_text())
    print(DONE.read_text())

def probe_lock():
    with open(EXPORT / 'records', 'r+') as records:
        try: fcntl.lockf(records, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError: return print('held')
    print('free')

def check_records(count):
    numbers = range(int(count))
    assert (EXPORT / 'records').read_bytes() == b''.join(map(record, numbers)), 'the records differ'
    lost = set(map(str, numbers)) - set(os.listdir(EXPORT / 'names'))
    assert not lost, f'these names were acknowledged, and are lost: {lost}'

globals()[sys.argv[1]](*sys.argv[2:])
