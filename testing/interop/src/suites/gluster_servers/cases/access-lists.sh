# ACL operations on a mount without ACL support must fail alike.
touch f; mkdir d; getfattr -d -m - f d; python3 - <<'P'
import os
acl = bytes.fromhex("0200000001000600ffffffff02000400e803000004000400ffffffff10000600ffffffff20000000ffffffff")
for name in "system.posix_acl_access", "system.posix_acl_default":
    for path in "f", "d":
        try: os.setxattr(path, name, acl); print(path, name, os.getxattr(path, name).hex(), oct(os.stat(path).st_mode))
        except OSError as error: print(path, name, error.strerror)
P
