class Guest(threading.Thread):
    """Writes to random places of a qcow2 image and of a local copy, and verifies earlier writes."""
    CHUNK, CHUNKS = 96 * 1024, 1000

    def __init__(self, image, copy):
        super().__init__(daemon=True)
        self.copy, self.patterns, self.count, self.failure, self.is_stopped = copy, {}, 0, None, False
        # A rebalance leaves a locked file where it is.
        options = f'driver=qcow2,file.filename={image},file.locking=off'
        self.qemu = subprocess.Popen(['qemu-io', '-t', 'none', '--image-opts', options],
                                     stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, bufsize=0)
        self.answer()
        self.start()

    def answer(self):
        text = b''
        while not text.endswith(b'qemu-io> '):
            more = self.qemu.stdout.read(4096)
            assert more, text
            text += more
        assert b'fail' not in text.lower() and b'error' not in text.lower(), text

    def command(self, line):
        self.qemu.stdin.write(line.encode() + b'\n')
        self.answer()

    def run(self):
        choose = random.Random(1)
        try:
            with open(self.copy, 'r+b', 0) as copy:
                while not self.is_stopped:
                    chunk, checked = choose.randrange(self.CHUNKS), choose.randrange(self.CHUNKS)
                    self.patterns[chunk] = choose.randrange(1, 256)
                    self.command(f'write -q -P {self.patterns[chunk]} {chunk * self.CHUNK} {self.CHUNK}')
                    os.pwrite(copy.fileno(), bytes([self.patterns[chunk]]) * self.CHUNK, chunk * self.CHUNK)
                    self.command(f'read -q -P {self.patterns.get(checked, 0)} {checked * self.CHUNK} {self.CHUNK}')
                    self.count += 1
                    if self.count % 20 == 0: self.command('flush')
                    time.sleep(0.01)
        except AssertionError as failure:
            self.failure = failure

    def work(self, writes, what):
        goal = self.count + writes
        until(lambda: self.failure or self.count >= goal, 200)
        assert not self.failure, (what, self.failure)
        print(f'    {self.count} verified writes: {what}')

    def stop(self):
        self.is_stopped = True
        self.join()
        self.qemu.stdin.close()
        assert self.qemu.wait() == 0 and not self.failure, self.failure

def qcow2_image():
    """An image stays intact while a brick fills up, dies and heals, and while the volume grows and shrinks."""
    disks = tempfile.TemporaryDirectory()
    for number in range(6):
        disk = f'{disks.name}/{number}'
        sh(f'truncate -s 400M {disk}; mkfs.ext4 -qF -m 0 -b 4096 {disk}; mkdir /srv/{number}; mount -o loop {disk} /srv/{number}')
        os.symlink(f'/srv/{number}/brick', f'/srv/b{number}')
    first, second = [' '.join(f'{SERVER}:/srv/{number}/brick' for number in numbers) for numbers in [range(3), range(3, 6)]]
    volume(f'create v replica 3 {first} force')
    volume('set v group virt')
    volume('set v features.shard-block-size 4MB')
    volume('start v')
    await_bricks(3)
    image, copy, size = mount_ours('v') / 'disk.qcow2', f'{disks.name}/copy', Guest.CHUNK * Guest.CHUNKS
    sh(f'qemu-img create -f qcow2 {image} {size}; truncate -s {size} {copy}')
    def is_blamed(brick):
        pending = f'getfattr -n trusted.afr.v-client-{brick} -e hex /srv/b2/.shard/* 2>/dev/null | grep -c "=0x0*[1-9a-f]"'
        return subprocess.run(pending, shell=True, capture_output=True).returncode == 0
    def heal():
        def is_healed():
            subprocess.run('gluster volume heal v', shell=True, capture_output=True)
            time.sleep(1)
            counts = [line.split()[-1] for line in volume('heal v info').splitlines() if line.startswith('Number of')]
            return set(counts) == {'0'}
        until(is_healed, 200)
    def await_task(task):
        until(lambda: 'in progress' not in volume(f'{task} status') or time.sleep(0.5), 300)
        assert 'completed' in volume(f'{task} status'), volume(f'{task} status')
    guest = Guest(image, copy)
    guest.work(100, 'all bricks are up')
    free = os.statvfs('/srv/0')
    sh(f'fallocate -l {free.f_bavail * free.f_frsize - 6 * MIB} /srv/0/filler')
    guest.work(250, 'a brick has filled up')
    assert is_blamed(0)
    os.kill(int(sh('cat /run/gluster/vols/v/*-0-brick.pid')), signal.SIGKILL)
    guest.work(100, 'it has died')
    os.unlink('/srv/0/filler')
    volume('start v force')
    await_bricks(3)
    heal()
    guest.work(50, 'it has healed')
    os.kill(int(sh('cat /run/gluster/vols/v/*-1-brick.pid')), signal.SIGKILL)
    guest.work(100, 'another brick has died')
    volume('start v force')
    await_bricks(3)
    heal()
    volume(f'add-brick v {second} force')
    await_bricks(6)
    volume('rebalance v start force')
    await_task('rebalance v')
    guest.work(50, 'the volume has grown')
    assert any(path.startswith('/srv/b3') for path in on_bricks('.shard/*'))
    # GlusterFS's rebalance skips a file that is written meanwhile.
    for _ in range(20):
        volume(f'remove-brick v {first} start')
        await_task(f'remove-brick v {first}')
        left = [path for path in on_bricks('.shard/*') + on_bricks('*.qcow2') if path.startswith('/srv/b0')]
        if not left: break
        volume(f'remove-brick v {first} stop')
    assert not left, left
    volume(f'remove-brick v {first} commit')
    guest.work(100, 'the volume has shrunk')
    guest.stop()
    heal()
    for place in [mount_ours('fresh'), mount_real('real')]:
        sh(f'qemu-img check {place}/disk.qcow2 && qemu-img compare -f qcow2 -F raw {place}/disk.qcow2 {copy}')
    sums = {sh(f'cd /srv/b{number}; getfattr -d -m shard -e hex disk.qcow2; md5sum disk.qcow2 .shard/*') for number in range(3, 6)}
    assert len(sums) == 1, sums

