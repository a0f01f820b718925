"""Appends numbered lines to one open file, and keeps the last number written in another. Any error ends it.

Like a database, it goes on writing for a while after SIGTERM, and syncs only now and then.
"""
import itertools, os, signal, sys, time

log = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
count = os.open(sys.argv[2], os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
left = 25
for number in itertools.count(1):
    os.write(log, b"%d\n" % number)
    os.pwrite(count, b"%d\n" % number, 0)
    if signal.SIGTERM in signal.sigpending():
        left -= 1
    elif number % 5 == 0:
        os.fsync(log)
    if left == 0:
        break
    time.sleep(0.02)
os.close(log)
