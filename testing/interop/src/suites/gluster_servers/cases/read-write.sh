# Reads and writes at various offsets and lengths.
python3 - <<'P'
import os, random
random.seed(7); model = bytearray(); f = os.open("f", os.O_RDWR | os.O_CREAT)
for n in range(300):
    at, length = random.randrange(300000), random.randrange(1, 20000)
    if n % 3:
        data = bytes([n % 251]) * length; os.pwrite(f, data, at); model.extend(b"\0" * (at + length - len(model))); model[at:at + length] = data
    else: assert os.pread(f, length, at) == model[at:at + length], (n, at, length)
    if n % 50 == 0: os.fsync(f); os.ftruncate(f, at); del model[at:]; model.extend(b"\0" * (at - len(model)))
os.close(f); assert open("f", "rb").read() == model; print(len(model), os.stat("f").st_size)
f = os.open("f", os.O_WRONLY)
for work in ["os.read(f, 1)", "os.pwrite(f, b'x', 1 << 62)", "os.pwrite(os.open('f', os.O_RDONLY), b'x', 0)", "os.open('.', os.O_WRONLY)", "os.read(os.open('.', os.O_RDONLY), 1)", "os.writev(f, [b'a', b'b'])"]:
    try: print(work, eval(work))
    except OSError as error: print(work, error.strerror)
P
