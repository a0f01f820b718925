"""Writes records below a directory until SIGTERM, and lists each in /root/acked once it is stable. Any error ends it.

A record is a line in a log that stays open, and a file that is written and renamed. No name is used twice, so a later
writer cannot hide a loss.
"""
import itertools, os, signal, socket, sys, time

signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
os.chdir(sys.argv[1])
os.makedirs("records", exist_ok=True)
run = f"{socket.gethostname()}-{time.time_ns()}"
APPEND = os.O_WRONLY | os.O_CREAT | os.O_APPEND
log, acked = os.open(f"log-{run}", APPEND), os.open("/root/acked", APPEND)
records = os.open("records", os.O_RDONLY)
os.fsync(os.open(".", os.O_RDONLY))
for number in itertools.count(1):
    name = f"{run}-{number}"
    line = f"{name}\n".encode()
    file = os.open(f"new-{run}", os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    os.write(file, line)
    os.fsync(file)
    os.close(file)
    os.rename(f"new-{run}", f"records/{name}")
    os.fsync(records)
    os.write(log, line)
    os.fsync(log)
    os.write(acked, f"{sys.argv[1]} {name}\n".encode())
    # Not sigtimedwait(): Python returns a signal that never came when SIGSTOP has outlasted the timeout.
    time.sleep(0.15)
    if signal.SIGTERM in signal.sigpending():
        break
