# Shared by the checks of the mount. They run on the client of a pool that has the volume `v`.
import errno, fcntl, glob, itertools, mmap, multiprocessing, os, random, signal, subprocess, sys, tempfile, threading, time
from pathlib import Path

SERVER = 'gluster-00-servers'

def sh(line):
    return subprocess.run(line, shell=True, check=True, stdout=subprocess.PIPE, text=True).stdout

def refused(line):
    """The exit status and message of a command that must fail."""
    done = subprocess.run(line, shell=True, capture_output=True, text=True)
    assert done.returncode, line
    return done.returncode, done.stderr

def mount(name, options='defaults', source=f'{SERVER}:/v', helper='mount -t glusterfs'):
    sh(f'mkdir -p /mnt/{name}; {helper} {source} /mnt/{name} -o {options}')
    place = Path('/mnt', name)
    assert daemon(place), 'it is not mounted by Lockstep'
    return place

def mount_real(name, options=''):
    sh(f'mkdir /mnt/{name}; glusterfs -s {SERVER} --volfile-id v --attribute-timeout=0 --entry-timeout=0 {options} /mnt/{name}')
    return Path('/mnt', name)

def daemon(place, role='--worker'):
    for file in glob.glob('/proc/[0-9]*/cmdline'):
        try: words = open(file).read().split('\0')
        except OSError: continue
        if role in words and str(place) in words: return int(file.split('/')[2])

def log(place):
    return Path(f'/var/log/glusterfs/mnt-{place.name}.log').read_text()

def until(holds, patience_s=60):
    end = time.monotonic() + patience_s
    while not holds():
        assert time.monotonic() < end, f'not within {patience_s} s'
        time.sleep(0.02)

def kill(place):
    """Kills the worker and waits for its successor."""
    before = log(place).count('is mounted on')
    os.kill(daemon(place), signal.SIGKILL)
    until(lambda: log(place).count('is mounted on') > before)

def error(call, *arguments):
    try: call(*arguments)
    except OSError as why: return why.errno

def spawn(call, *arguments):
    process = multiprocessing.get_context('fork').Process(target=call, args=arguments, daemon=True)
    process.start()
    return process

def finish(*processes):
    for process in processes:
        process.join(60)
        assert process.exitcode == 0, process.exitcode

def counts(place):
    pairs = (pair.split('=') for pair in os.getxattr(place, 'lockstep.counts').decode().split())
    return {name: int(number) for name, number in pairs}

def waiters(place):
    """How many requests wait for a lock."""
    return counts(place)['lock-waiters']

def is_locked(path, start):
    with open(path, 'r+') as file:
        return error(fcntl.lockf, file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, start) == errno.EAGAIN
