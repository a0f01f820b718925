# The process's file size limit.
ulimit -f 100; python3 -c 'import signal; signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
try: open("f", "wb").write(b"x" * 1000000)
except OSError as error: print(error.strerror)'; stat -c %s f
