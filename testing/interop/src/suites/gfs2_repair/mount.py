# Mounts each image with the kernel's GFS2, reads all that it has, and changes it. Prints a line for each that fails.
import ctypes, errno, fcntl, os, stat, sys, threading

LOOP_SET_FD, LOOP_CLR_FD, LOOP_CTL_GET_FREE = 0x4C00, 0x4C01, 0x4C82
libc = ctypes.CDLL(None, use_errno=True)

def checked(result, what):
    if result < 0: raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), what)

def read_all(path):
    mode = os.lstat(path).st_mode
    for name in os.listxattr(path, follow_symlinks=False):
        # A flipped bit can move a name to another namespace, or put a NUL into it.
        try: os.getxattr(path, name, follow_symlinks=False)
        except OSError as why:
            if why.errno == errno.EIO: raise
    if stat.S_ISDIR(mode):
        for name in os.listdir(path): read_all(path + b'/' + name)
    elif stat.S_ISREG(mode):
        fd = os.open(path, os.O_RDONLY)
        try: os.read(fd, 1 << 16)
        finally: os.close(fd)

def use(top):
    read_all(top)
    try:
        os.mkdir(top + b'/new')
        os.rmdir(top + b'/new')
    except OSError as why:
        # Damage can set the root's immutable flag.
        if why.errno not in (errno.ENOSPC, errno.EPERM): raise

def mount(image, top):
    with open('/dev/loop-control') as control: device = f'/dev/loop{fcntl.ioctl(control, LOOP_CTL_GET_FREE)}'
    with open(image, 'r+b') as file, open(device, 'r+b') as loop:
        fcntl.ioctl(loop, LOOP_SET_FD, file.fileno())
        try:
            checked(libc.mount(device.encode(), top, b'gfs2', 1024, b'lockproto=lock_nolock,locktable=t:t'), 'mount')
            try: use(top)
            finally: checked(libc.umount(top), 'umount')
        finally: fcntl.ioctl(loop, LOOP_CLR_FD)

def judge(image):
    try: mount(image, b'/mnt')
    except OSError as why: print(f'{os.path.basename(image)}: the kernel: {why}', flush=True)

for image in sys.argv[1:]:
    thread = threading.Thread(target=judge, args=[image], daemon=True)
    thread.start()
    thread.join(20)
    if thread.is_alive():
        print(f'{os.path.basename(image)}: the kernel hangs', flush=True)
        break
print('done', flush=True)
