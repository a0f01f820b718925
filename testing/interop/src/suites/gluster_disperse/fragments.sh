# The same changes by either client leave the same fragments, and each client decodes the other's from any bricks.
create
attach ours theirs
change ours a 1 120
change theirs b 1 120
matches ours theirs
await is_healed
detach ours theirs

stored() { # DIRECTORY
    cd $1
    find . -type f -print0 | sort -z | xargs -0 md5sum
    find . -print0 | sort -z | xargs -0 getfattr -h -d -e hex -m '^trusted.ec.(config|size|journal)'
}
for brick in /srv/b*; do
    diff <(stored $brick/a) <(stored $brick/b)
done
echo "$(find /srv/b*/a -type f | wc -l) fragments are identical"
matches_without "$first"
matches_without "$last"
