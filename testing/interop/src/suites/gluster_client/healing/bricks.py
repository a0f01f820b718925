"""Prints every attribute of the given paths, or of everything, on each brick. What differs from run to run (gfids, times, the height
of a pending count) is printed as the first brick that has the same, or as 0 or 1."""
import glob, hashlib, os, stat, struct, sys

bricks = sorted(glob.glob('/srv/b?'))
paths = sys.argv[1:] or sorted({'.'} | {path for brick in bricks for path in glob.glob('**', root_dir=brick, recursive=True)})
for path in paths:
    first = {}
    for number, brick in enumerate(bricks):
        at = f'{brick}/{path}'
        if not os.path.lexists(at):
            continue
        found = os.lstat(at)
        words = [stat.filemode(found.st_mode), found.st_uid, found.st_gid]
        if stat.S_ISREG(found.st_mode):
            words += [found.st_nlink, found.st_size, hashlib.md5(open(at, 'rb').read()).hexdigest()[:8]]
        if stat.S_ISLNK(found.st_mode):
            words.append(os.readlink(at))
        for name in sorted(os.listxattr(at, follow_symlinks=False)):
            value = os.getxattr(at, name, follow_symlinks=False)
            if name.startswith('trusted.afr.'):
                if any(value):
                    words.append(name + '=' + ''.join(str(int(count != 0)) for count in struct.unpack('>3i', value)))
            elif (path, name) == ('.', 'trusted.glusterfs.dht'):
                pass  # With one subvolume only our mount gives the root a layout.
            elif name.startswith('trusted.gfid2path.'):
                words.append('gfid2path')
            elif name == 'trusted.glusterfs.mdata':
                if not stat.S_ISDIR(found.st_mode):
                    words.append(f'mtime=b{first.setdefault(value[25:41], number)}')
            elif name.startswith('trusted.'):
                words.append(f'{name}=b{first.setdefault((name, value), number)}')
            else:
                words.append(f'{name}={value.hex()}')
        print(f'b{number}', path, *words)
