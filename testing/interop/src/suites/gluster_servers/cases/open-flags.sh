# The flags of open(2).
python3 - <<'P'
import os
open("f", "w").write("text"); os.mkdir("d"); os.symlink("f", "l"); os.symlink("none", "dangling"); os.mkfifo("p")
def opened(path, flags, mode=0o640):
    names = [n for n in "O_WRONLY O_RDWR O_CREAT O_EXCL O_TRUNC O_APPEND O_DIRECTORY O_NOFOLLOW O_NOATIME O_PATH O_SYNC O_DSYNC O_TMPFILE".split() if getattr(os, n) & flags == getattr(os, n)]
    try: f = os.open(path, flags | os.O_NONBLOCK, mode); print(path, names, os.fstat(f).st_size, oct(os.fstat(f).st_mode)); os.close(f)
    except OSError as error: print(path, names, error.strerror)
for path in "f", "d", "l", "dangling", "p", "none/x":
    for flags in 0, os.O_WRONLY, os.O_RDWR | os.O_CREAT | os.O_EXCL, os.O_DIRECTORY, os.O_NOFOLLOW, os.O_PATH, os.O_WRONLY | os.O_SYNC, os.O_NOATIME, os.O_RDWR | os.O_DSYNC | os.O_APPEND: opened(path, flags)
opened("dangling", os.O_CREAT | os.O_RDWR); print(sorted(os.listdir("."))); opened("f", os.O_WRONLY | os.O_TRUNC); opened(".", os.O_TMPFILE | os.O_RDWR); opened("readonly", os.O_CREAT | os.O_WRONLY, 0o400); opened("readonly", os.O_CREAT | os.O_RDWR, 0)
P
