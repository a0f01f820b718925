# Shrinks and extends files.
echo 0123456789 > f; truncate -s 5 f; od -c f; truncate -s 8 f; od -c f; truncate -s 0 f; stat -c '%s %b' f
truncate -s 5T f; stat -c %s f; tail -c 3 f | od -c; truncate -s 9000000T f; truncate -s -1 f; truncate -s 3 d; mkdir e; truncate -s 3 e
python3 - <<'P'
import os
for work in ["os.truncate('e', 1)", "os.truncate('missing', 1)", "os.ftruncate(os.open('f', os.O_RDONLY), 1)", "os.truncate('f', 1 << 62)", "os.truncate('f', 7)"]:
    try: print(work, eval(work))
    except OSError as error: print(work, error.strerror)
P
stat -c %s f
