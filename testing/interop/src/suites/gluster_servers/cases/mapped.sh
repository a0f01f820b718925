# Memory-mapped files.
python3 - <<'P'
import mmap, os
f = os.open("f", os.O_RDWR | os.O_CREAT); os.ftruncate(f, 100000); m = mmap.mmap(f, 100000); m[5000:5004] = b"text"; m[99999:] = b"!"; m.flush()
print(os.pread(f, 4, 5000), open("f", "rb").read()[-1:]); os.pwrite(f, b"TEXT", 5000); print(m[5000:5004]); os.unlink("f"); m[0:1] = b"x"; m.flush(); print(os.pread(f, 1, 0))
P
