"""Keeps changing files, through descriptors and by name, until a flag file is removed. Prints their expected state."""
import hashlib, os, random, sys, time

FILES, BYTES, PIECE = 12, 8 << 20, 8192
rng = random.Random(7)


def path(number):
    return f"/mnt/v/files/{number}"


def check(number):
    """Checks that this client reads back what it has written."""
    offset = rng.randrange(len(contents[number]))
    found = os.pread(files[number], PIECE, offset)
    assert found == contents[number][offset : offset + PIECE], f"{path(number)} has something else at {offset}"


def change(number):
    """Applies one randomly chosen kind of change."""
    kept, way = contents[number], rng.randrange(10)
    piece = rng.randbytes(PIECE)
    if way == 0:
        size = rng.randrange(BYTES // 2, BYTES)
        os.truncate(path(number), size)
        kept[size:] = bytes(max(size - len(kept), 0))
    elif way == 1:
        os.chmod(path(number), rng.choice([0o600, 0o640, 0o644]))
    elif way == 2:
        with open(path(number), "r+b") as again:
            again.write(piece)
        kept[:PIECE] = piece
    else:
        offset = rng.randrange(len(kept))
        os.pwrite(files[number], piece, offset)
        kept[offset : offset + PIECE] = piece


os.mkdir("/mnt/v/files")
files = [os.open(path(number), os.O_RDWR | os.O_CREAT, 0o644) for number in range(FILES)]
contents = [bytearray(rng.randbytes(BYTES)) for _ in files]
for file, kept in zip(files, contents):
    os.pwrite(file, kept, 0)
while os.path.exists(sys.argv[1]):
    change(rng.randrange(FILES))
    check(rng.randrange(FILES))
    time.sleep(0.02)
for number, kept in enumerate(contents):
    print(hashlib.md5(kept).hexdigest(), oct(os.stat(path(number)).st_mode)[-3:], path(number))
