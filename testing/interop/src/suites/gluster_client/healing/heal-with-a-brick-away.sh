# Two of three bricks heal each other, and forget nothing of what the third one misses. The original waits for all three.
create 3
write 'mkdir d; echo old | tee d/data d/metadata d/gone >/dev/null'
without 1 'seq 300000 >d/data; chmod 600 d/metadata; rm d/gone; mkdir d/new; echo new >d/new/f'
lose 2
write 'echo more >>d/data; echo later >d/later'
start_daemon
are_equal() { diff <(bricks | sed -n 's/^b0 //p') <(bricks | sed -n "s/^b$1 //p"); }
await eval '! bricks | grep "^b[01] .*v-client-1"'
diff -r /srv/b{0,1}/d
[ $(stat -c %a /srv/b1/d/metadata) = 600 ]
[ $(bricks d d/data d/later | grep -c '^b[01] .*v-client-2') = 6 ]
revive
await is_healed
are_equal 1
are_equal 2
{ seq 300000; echo more; } | cmp - /srv/b2/d/data
bricks
