# Verified random writes with both of fio's engines, read back through the mount.
job="--size=16M --bsrange=4k-256k --rw=randwrite --verify=crc32c --verify_fatal=1 --randseed=7"
for engine in gfapi gfapi_async; do
    fio --name=w $job --filename=$engine --ioengine=$engine --volume=v --brick=gluster-00-servers \
        --iodepth=8 --end_fsync=1
    fio --name=w $job --filename=/mnt/lockstep/$engine --verify_only
done
