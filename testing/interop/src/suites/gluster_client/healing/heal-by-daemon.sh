# Every kind of change is missed, listed and healed; by recorded names, then by whole directories, then by a full crawl.
create 2
write 'mkdir d gone moved; for f in d/grown d/cut d/owned d/renamed d/retyped gone/f moved/f; do seq 100 >$f; done
    setfattr -n user.old -v 1 d/owned'
lose 1
write 'seq 400000 >>d/grown; truncate -s 7 d/cut; chown 7:8 d/owned; chmod 4750 d/owned; setfattr -x user.old d/owned
    setfattr -n user.new -v 2 d/owned d; rm -r gone d/retyped; mkdir d/retyped; mv d/renamed "a&b"; mv moved d/
    mkdir -p new/deep; echo new >new/deep/f; ln -s f new/deep/soft; mkfifo new/pipe; truncate -s 5M new/sparse'
infos .
heal granular-entry-heal enable
revive
heal info summary
write 'ln d/cut new-link'
start_daemon
await nudged is_healed
bricks
infos .
stop_daemon

heal granular-entry-heal disable
without 0 'rm new/pipe; echo 1 >new/one; for n in 1 2 3 4; do ln new/one new/link$n; done'
heal granular-entry-heal enable
start_daemon
await nudged is_healed
heal granular-entry-heal enable
bricks

if [ $servers = $client ]; then
    find /srv/b1 -samefile /srv/b1/new/deep/f -delete
    volume heal v full
    await nudged cmp /srv/b{0,1}/new/deep/f
    statistics() { gluster volume heal v statistics | sed -E 's/: \w{3} \w{3} [ 0-9]{2} [0-9:]{8} [0-9]{4}$/: TIME/; s/: [0-9]+$/: N/'; }
    await eval 'statistics | grep "Type of crawl: FULL"'
    printf '%s\n' "Gathering crawl statistics on volume v has been successful " ------------------------------------------------ "" \
        "Crawl statistics for brick no 0" "Hostname of brick $host" "" "Starting time of crawl: TIME" "" "Ending time of crawl: TIME" "" \
        "Type of crawl: INDEX" "No. of entries healed: N" "No. of entries in split-brain: N" "No. of heal failed entries: N" |
        diff - <(statistics | head -14)
    gluster volume heal v statistics | grep 'entries healed: [1-9]' >/dev/null
fi
