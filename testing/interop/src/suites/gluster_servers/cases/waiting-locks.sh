# A blocked lock is granted when its holder dies.
cat > l.py <<'P'
import fcntl, os, signal, time
f = os.open("f", os.O_RDWR | os.O_CREAT); ready = os.pipe(); child = os.fork()
if child == 0: fcntl.lockf(os.open("f", os.O_RDWR), fcntl.LOCK_EX); os.write(ready[1], b"x"); time.sleep(100)
os.read(ready[0], 1)
if os.fork() == 0: time.sleep(0.5); os.kill(child, signal.SIGKILL); os._exit(0)
begun = time.time(); fcntl.lockf(f, fcntl.LOCK_EX); print("waited", time.time() - begun > 0.3)
P
timeout 30 python3 l.py; exec 3>g; flock -n 3 && echo got; flock -n g echo again; flock -n g -c 'echo x' || echo held; exec 3>&-; flock -n g echo free
