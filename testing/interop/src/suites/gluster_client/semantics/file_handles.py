# File handles, as NFS servers use them.
import ctypes

def handle_of(path):
    handle = ctypes.create_string_buffer((128).to_bytes(4, sys.byteorder), 136)
    assert ctypes.CDLL(None).name_to_handle_at(-100, bytes(path), handle, ctypes.byref(ctypes.c_int()), 0) == 0
    return handle.raw

def open_handle(place, handle, flags=os.O_RDONLY):
    root = os.open(place, os.O_RDONLY)
    fd = ctypes.CDLL(None, use_errno=True).open_by_handle_at(root, handle, flags)
    failure = ctypes.get_errno()
    os.close(root)
    if fd < 0: raise OSError(failure, os.strerror(failure))
    return fd

def use_handle(place, handle, use):
    fd = open_handle(place, handle)
    try: return use(fd)
    finally: os.close(fd)

def file_handles_outlast_mounts():
    """Each new mount knows no inode, like the one on the server that an export fails over to."""
    for kind, place in each_volume():
        (place / 'a/b:/c').mkdir(parents=True), (place / 'other').mkdir()
        for name in 'kept', 'removed': (place / 'a/b:/c' / name).write_text(name)
        directory, kept, removed = (handle_of(place / 'a/b:/c' / name) for name in ['', 'kept', 'removed'])
        (place / 'a/b:/c/removed').unlink(), (place / 'a/b:/c/removed').write_text('new')
        (place / 'a/b:/c/kept').rename(place / 'other/kept'), (place / 'a/b:').rename(place / 'other/b:')
        def check(suffix):
            second = mount_volume(kind, suffix)
            assert use_handle(second, kept, lambda fd: os.read(fd, 9)) == b'kept'
            assert use_handle(second, directory, lambda fd: os.readlink(f'/proc/self/fd/{fd}')) == str(second / 'other/b:/c')
            assert use_handle(second, directory, os.listdir) == ['removed']
            assert error(open_handle, second, removed) == errno.ESTALE
            # The last four bytes are the generation.
            assert error(open_handle, second, kept[:16] + bytes(byte ^ 1 for byte in kept[16:])) == errno.ESTALE
            assert handle_of(second / 'other/kept') == kept
            return second
        second = check('-second')
        if KINDS[kind][1] > 2:
            kill_bricks(kind, brick_paths(kind)[:1], place, second), check('-degraded')
        (place / 'other/kept').unlink()
        until(lambda: error(use_handle, second, kept, os.fstat) == errno.ESTALE, 5)

def file_handles_outlast_outages():
    """An NFS client gives a file up after ESTALE. ENOMEM is the only other error that the kernel passes on."""
    for kind, place in each_volume(['distributed', 'dispersed']):
        names = [str(number) for number in range(20)]
        for name in names: (place / name).write_text(name)
        handles = [handle_of(place / name) for name in names]
        second = mount_volume(kind, '-second')
        kill_bricks(kind, last_subvolume(kind), place, second)
        assert {error(use_handle, second, handle, os.fstat) for handle in handles} == {None, errno.ENOMEM}
        restart_bricks(kind, place, second)
        assert [use_handle(second, handle, lambda fd: os.read(fd, 9).decode()) for handle in handles] == names

def file_handles_stay_in_a_subdirectory():
    for kind, place in each_volume(['replicated']):
        (place / 'inside/below').mkdir(parents=True), (place / 'outside').mkdir()
        mount('part', 'defaults', f'{SERVER}:/{kind}/inside', f'{LOCKSTEP} mount.glusterfs')
        path = lambda fd: os.readlink(f'/proc/self/fd/{fd}')
        assert use_handle('/mnt/part', handle_of(place / 'inside/below'), path) == '/mnt/part/below'
        for folder in 'inside/below', 'outside': (place / folder / 'file').write_text(folder)
        assert use_handle('/mnt/part', handle_of(place / 'inside/below/file'), lambda fd: os.read(fd, 6)) == b'inside'
        for name in 'outside', 'outside/file': assert error(open_handle, '/mnt/part', handle_of(place / name)) == errno.ESTALE
