"""Races other nodes for the same names: names.py move|order DIRECTORY SUCCESSES."""
import errno, os, random, sys

def move_directory(source, target):
    """ESTALE means that another node has moved the directory: see `moved_directory_is_stale`."""
    try:
        os.rename(source, target)
    except OSError as error:
        if error.errno != errno.ESTALE:
            raise
        os.stat(source)

def move():
    """Moves a random directory into another. Some attempts would make a directory its own ancestor."""
    paths = [path for path, _, _ in os.walk(".")]
    source, target = random.choice(paths), random.choice(paths)
    if source == "." or os.path.dirname(source) == target:
        return False
    move_directory(source, os.path.join(target, os.path.basename(source)))
    return True

def order():
    """Runs an operation that locks a directory and its child."""
    number = random.randrange(3)
    file, link, child = f"file{number}", f"link{number}", f"dir{number}"
    random.choice([
        lambda: os.link(file, link),
        lambda: os.unlink(link),
        lambda: os.rename(link, f"{child}/link"),
        lambda: os.unlink(f"{child}/link"),
        lambda: move_directory(child, f"../{child}"),
        lambda: move_directory(f"../{child}", child),
        lambda: os.chmod(file, random.choice([0o600, 0o644])),
        lambda: [entry.stat() for entry in os.scandir(".")],
    ])()
    return True

action, directory, left = {"move": move, "order": order}[sys.argv[1]], sys.argv[2], int(sys.argv[3])
lost_race = {errno.ENOENT, errno.EINVAL if action is move else errno.EEXIST}
os.chdir(directory)
while left:
    try:
        left -= action()
    except OSError as error:
        if error.errno not in lost_race:
            raise
