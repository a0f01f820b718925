# How long 500 small files take from the command that starts their brick, and a writer's latency during the heal of a large file.
patience_s=300
create 2
start_daemon
lose 1
write 'for d in $(seq 10); do mkdir $d; for f in $(seq 50); do printf %4096d $f >$d/$f; done; done'
start=$(date +%s%3N)
volume start v force
await is_healed
echo "figure: 500 files healed in $(($(date +%s%3N) - start)) ms" >&2
bricks
stop_daemon

without 1 'dd if=<(yes) of=large bs=1M count=256 iflag=fullblock conv=fsync status=none'
latency() { # WHEN CONDITION
    python3 -c 'import os, sys, time
file, times = os.open("1/1", os.O_WRONLY), []
is_pending = lambda: any(os.getxattr("/srv/b0/large", "trusted.afr.v-client-1"))
while not times or eval(sys.argv[2]) and len(times) < 20000:
    start = time.monotonic()
    os.pwrite(file, bytes(4096), 0); os.fsync(file)
    times.append(1000 * (time.monotonic() - start))
    time.sleep(0.005)
times.sort()
print(f"figure: {len(times)} times write and fsync {sys.argv[1]}: median {times[len(times) // 2]:.1f} ms,",
    f"99 % {times[len(times) * 99 // 100]:.1f} ms", file=sys.stderr)' "$@"
}
attach
latency "at rest" "len(times) < 300"
start_daemon
await test -s /srv/b1/large
latency "while 256 MiB are healed" "is_pending()"
cmp /srv/b{0,1}/large
