# A mount from fstab while its servers are starting.

def mount_waits_at_boot():
    kind, place = 'dispersed', Path('/mnt/boot')
    start_volume(kind)
    place.mkdir()
    helper = f'{LOCKSTEP} mount.glusterfs {SERVER}:/{kind} {place}'
    def begin():
        process = subprocess.Popen(helper.split(), stderr=subprocess.PIPE, text=True)
        return process, process.stderr.readline()
    kill_bricks(kind, brick_paths(kind))
    status, said = refused(helper)
    assert status == 32 and 'waiting' not in said, said
    Path('/etc/fstab').write_text(f'{SERVER}:/{kind} {place} glusterfs defaults 0 0\n')
    status, said = refused(helper.replace(kind, 'other'))
    assert status == 32 and 'no volume `other`' in said and 'waiting' not in said, said
    status, said = refused(f'{helper} -o connect-timeout=2')
    assert status == 32 and 'gave up after 2 s' in said and brick_paths(kind)[0] in said.splitlines()[-1], said

    interrupted, said = begin()
    assert 'for a quorum of bricks' in said, said
    interrupted.terminate(), interrupted.wait()
    until(lambda: not daemon(place) and not daemon(place, '--daemon'), 20)

    glusterd = int(Path('/run/glusterd.pid').read_text())
    os.kill(glusterd, signal.SIGTERM)
    until(lambda: not os.path.exists(f'/proc/{glusterd}'))
    waiting, said = begin()
    assert 'for a volfile server' in said, said
    subprocess.run(['glusterd', '-p', '/run/glusterd.pid'], check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    assert waiting.wait() == 0, waiting.stderr.read()
    for number in range(10): (place / str(number)).touch()
    assert len(os.listdir(place)) == 10

