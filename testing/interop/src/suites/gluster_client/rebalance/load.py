"""load.py DIRECTORY FLAG [WORD...]: changes files until FLAG is removed, and prints what they must contain. FLAG is created once they exist.

With the word `lists`, every listing has to be exact; with `appends`, a log grows by O_APPEND; with `names`, files are renamed and replaced.
`retries` is for the original's client, whose rename fails with ENOENT if the file has moved since its last lookup (`dht_rename_lookup_cbk`).
"""
import hashlib, os, random, sys, time

directory, flag, *words = sys.argv[1:]
FILES, BYTES, PIECE, SECONDS_MAX = 10, 6 << 20, 5000, 170
rng = random.Random(directory)


class File:
    serial = 0

    def __init__(self, size, flags=0):
        self.path, self.mode, self.appends = self.new_path(), 0o600, bool(flags)
        self.fd = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_EXCL | flags, self.mode)
        self.contents = bytearray(rng.randbytes(size))
        os.write(self.fd, self.contents)

    def new_path(self):
        File.serial += 1
        return f"{directory}/f{File.serial}"

    def change(self):
        way, size = rng.randrange(40), len(self.contents)
        if way == 0:
            new = rng.randrange(size * 3 // 4, size * 5 // 4)
            os.ftruncate(self.fd, new)
            self.contents[new:] = bytes(max(new - size, 0))
        elif way == 1:
            self.mode = rng.choice([0o600, 0o640, 0o644])
            os.chmod(self.path, self.mode)
        elif way == 2 and "names" in words:
            old, self.path = self.path, self.new_path()
            try:
                os.rename(old, self.path)
            except FileNotFoundError:
                if "retries" not in words:
                    raise
                time.sleep(2.1)  # Until the kernel's and the client's caches have expired.
                os.rename(old, self.path)
        else:
            offset, piece = size if self.appends else rng.randrange(size), rng.randbytes(PIECE)
            os.pwrite(self.fd, piece, offset)
            self.contents[offset : offset + PIECE] = piece

    def check(self):
        offset = rng.randrange(len(self.contents))
        assert os.pread(self.fd, PIECE, offset) == self.contents[offset : offset + PIECE], f"{self.path} differs at {offset}"


os.makedirs(directory, exist_ok=True)
files = [File(BYTES, os.O_APPEND if "appends" in words and n % 3 == 0 else 0) for n in range(FILES)]
small = [File(100) for _ in range(20)]
open(flag, "w").close()
until = time.monotonic() + SECONDS_MAX
while os.path.exists(flag) and time.monotonic() < until:
    rng.choice(files).change()
    rng.choice(files + small).check()
    if "names" in words and rng.randrange(30) == 0:
        gone = small.pop(rng.randrange(len(small)))
        os.close(gone.fd)
        os.unlink(gone.path)
        small.append(File(100))
    if "lists" in words:
        listed, wanted = sorted(os.listdir(directory)), sorted(os.path.basename(file.path) for file in files + small)
        assert listed == wanted, f"listed {listed}, not {wanted}"
    time.sleep(0.01)
for file in sorted(files + small, key=lambda file: file.path):
    os.close(file.fd)
    print(hashlib.md5(file.contents).hexdigest(), f"{file.mode:o}", os.path.basename(file.path))
