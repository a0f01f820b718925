# $1: lockstep, $2: a device, $3: a directory. Large files are read and written without passing through the daemon.
allowed=/sys/module/fuse/parameters/enable_uring
exec 9< $allowed; flock 9
before=$(cat $allowed); trap 'echo $before > $allowed; flock -u 9; ! mountpoint -q "$3" || umount "$3"' EXIT
echo Y > $allowed
"$1" mount.gfs2 "$2" "$3" -o io_uring
python3 - "$3" "$(pgrep -f "mount.gfs2 --worker [0-9]+ $2 ")" <<'END'
import mmap, os, random, subprocess, sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

directory, worker, MIB = Path(sys.argv[1]), sys.argv[2], 1 << 20

def copied():
    counts = Path(f'/proc/{worker}/io').read_text().split()
    return int(counts[1]) + int(counts[3])

def cold(path, flags):
    file = os.open(path, flags)
    os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
    return file

data = random.Random(0).randbytes(16 * MIB)
aligned = mmap.mmap(-1, len(data))
aligned[:] = data
for name, write_flags, read_flags in [('cached', os.O_WRONLY, os.O_RDONLY), ('direct', os.O_RDWR | os.O_DIRECT, os.O_RDWR)]:
    start = copied()
    assert os.write(os.open(directory / name, os.O_CREAT | write_flags), aligned) == len(data)
    assert os.read(cold(directory / name, read_flags), len(data)) == data
    assert copied() - start < MIB, (name, copied() - start)

# Journaled data is copied. The flag is set through another descriptor, so the writer still lends its pages.
writer, start = os.open(directory / 'journaled', os.O_CREAT | os.O_WRONLY), copied()
subprocess.run(['chattr', '+j', directory / 'journaled'], check=True)
assert os.write(writer, data[:2 * MIB]) == 2 * MIB and copied() - start > MIB
assert os.read(cold(directory / 'journaled', os.O_RDONLY), len(data)) == data[:2 * MIB]

def holes_and_unaligned_buffers(seed):
    rng, path, model = random.Random(seed), directory / str(seed), bytearray(3 * MIB + seed)
    writer = os.open(path, os.O_CREAT | os.O_WRONLY | seed % 2 * os.O_DIRECT)
    os.ftruncate(writer, len(model))
    readers = [os.open(path, os.O_RDONLY | flag) for flag in (0, os.O_DIRECT)]
    memory = memoryview(mmap.mmap(-1, 4 * MIB))
    number = lambda limit: rng.randrange(limit) & rng.choice([~0, ~511, ~4095])
    for step in range(60):
        if step % 10 == 9:
            size = rng.choice([100, number(3 * MIB)])
            os.ftruncate(writer, size)
            model = model[:size].ljust(size, b'\0')
        else:
            at, part = number(2 * MIB), rng.randbytes(number(rng.choice([9000, MIB])) or 1)
            source = memory[number(5000):][:len(part)]
            source[:] = part
            assert os.pwrite(writer, source, at) == len(part)
            model = model.ljust(at, b'\0')
            model[at:at + len(part)] = part
        for reader in readers:
            os.posix_fadvise(reader, 0, 0, os.POSIX_FADV_DONTNEED)
            at, into = number(len(model) + 1), memory[number(5000):][:number(3 * MIB)]
            into[:] = b'\xff' * len(into)
            assert bytes(into[:os.preadv(reader, [into], at)]) == model[at:at + len(into)], (seed, step)

list(ThreadPoolExecutor(6).map(holes_and_unaligned_buffers, range(6)))
END
