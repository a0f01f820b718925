# Bricks are replaced under a mounted client, and each healer fills one. The new bricks then have to serve.
create
attach ours
change ours tree 1 80
truncate -s 20G /mnt/ours/sparse
echo end >>/mnt/ours/sparse
exec 3>>/mnt/ours/open 4>>/mnt/model/open
number=0
for maker in ours theirs; do
    volume replace-brick v $host:/srv/b$number $host:/srv/b$((count + number)) commit force
    await are_online
    mv /srv/b$number /srv/replaced$number
    # GlusterFS's healer would write the holes out.
    [ $maker = ours ] || rm /mnt/ours/sparse
    change ours tree $((number + 2)) 20
    prepare_for $maker ours
    for fd in 3 4; do echo $maker >&$fd; done
    start_healer $maker
    await test -e /srv/b$((count + number))/open
    finish_healing $maker
    [ $maker = theirs ] || [ $(stat -c %b /srv/b$count/sparse) -lt 100 ]
    number=$((number + 1))
done
exec 3>&- 4>&-
detach ours
matches_without "$last"
