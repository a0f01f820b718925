# fcntl(2) locks of several processes: ranges, splitting and conflicts.
cat > l.py <<'P'
import fcntl, os, struct, sys
def told(f, kind, start, length):
    kind, whence, start, length, pid = struct.unpack("hhqqi4x", fcntl.fcntl(f, fcntl.F_GETLK, struct.pack("hhqqi4x", kind, 0, start, length, 0)))
    return kind, start, length
f = os.open("f", os.O_RDWR | os.O_CREAT); ask, answer = os.pipe(), os.pipe()
if os.fork() == 0:
    g = os.open("f", os.O_RDWR)
    for start, length in (0, 100), (200, 100), (50, 200): fcntl.lockf(g, fcntl.LOCK_EX, length, start)
    fcntl.lockf(g, fcntl.LOCK_UN, 10, 120); fcntl.lockf(g, fcntl.LOCK_SH, 10, 150)
    os.write(answer[1], b"x"); os.read(ask[0], 1); os._exit(0)
os.read(answer[0], 1)
for start in 0, 119, 120, 129, 130, 150, 160, 299, 300: print(start, told(f, fcntl.F_WRLCK, start, 1), told(f, fcntl.F_RDLCK, start, 1))
for start, length in (120, 10), (300, 0), (0, 1):
    try: fcntl.lockf(f, fcntl.LOCK_EX | fcntl.LOCK_NB, length, start); print("got", start)
    except OSError as error: print(start, error.strerror)
os.write(ask[1], b"x"); os.wait(); fcntl.lockf(f, fcntl.LOCK_EX); print("all", told(f, fcntl.F_WRLCK, 0, 0))
P
python3 l.py
