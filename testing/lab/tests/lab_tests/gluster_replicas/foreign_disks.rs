//! A disk or directory with files joins a volume only in a place where they belong.

use fixtures::can_run;

use super::{
    COMMIT_RESET, GLUSTER, START_GLUSTERD, START_RESET, STOP_GLUSTERD, TIMEOUT, await_healed, gluster,
    kill_brick, pairs_with_files, refuses, servers, without_bricks, write_files,
};

#[test]
fn foreign_files_join_no_volume() {
    if !can_run("foreign_files_join_no_volume") {
        return;
    }
    let lab = pairs_with_files("foreign", 2);
    lab.inside("a", "mkdir /alias && mount --bind /bricks/1 /alias");
    refuses(&lab, "volume create w a:/alias force", "is the same directory as the brick a:/bricks/1");
    lab.inside("a", "umount /alias");

    gluster(&lab, "a", "volume create w a:/bricks/w");
    gluster(&lab, "a", START_RESET);
    lab.inside("a", "cd /bricks && mv 2 former && mv w 2 && echo precious > 2/f");
    refuses(&lab, &format!("--accept-data-loss {COMMIT_RESET}"), "holds a brick of another volume");
    refuses(&lab, "volume add-brick v a:/bricks/former a:/bricks/4 force", "a:/bricks/former is not empty");

    lab.inside("a", "setfattr -x trusted.glusterfs.volume-id /bricks/2");
    for words in [COMMIT_RESET, "volume start v force"] {
        refuses(&lab, words, "a:/bricks/2 holds files that are not the volume's");
    }
    assert_eq!(lab.inside("a", "cd /bricks/2 && ls -A && cat f && getfattr -m trusted ."), "f\nprecious\n");
}

#[test]
fn a_replaced_disk_returns_only_as_the_last_copy() {
    if !can_run("a_replaced_disk_returns_only_as_the_last_copy") {
        return;
    }
    let lab = pairs_with_files("replaced", 2);
    gluster(&lab, "a", START_RESET);
    lab.inside("a", "mv /bricks/2 /bricks/old");
    gluster(&lab, "a", COMMIT_RESET);
    await_healed(&lab, "a", 2);
    write_files(&lab, "new");

    gluster(&lab, "a", START_RESET);
    lab.inside("a", "cd /bricks && cp -a 2 copy && mv 2 new && mv old 2");
    let outdated = "a:/bricks/2 is not the directory that last served";
    refuses(&lab, COMMIT_RESET, outdated);
    lab.expect_status("a", "gluster volume start v force", 1);
    lab.wait_until(
        TIMEOUT,
        "a",
        &format!("grep 'cannot be started: {outdated}' /var/log/glusterfs/glusterd.log"),
    );
    lab.inside("a", "cd /bricks && mv 2 old && mv copy 2");
    gluster(&lab, "a", COMMIT_RESET);

    // Both disks are lost, and the old one is all that is left.
    kill_brick(&lab, "a", "1");
    kill_brick(&lab, "a", "2");
    lab.inside("a", "cd /bricks && mv 1 newer && rm -r 2 && mv old 2");
    refuses(&lab, COMMIT_RESET, "repeat the command with --accept-data-loss");
    let output = gluster(&lab, "a", &format!("--accept-data-loss {COMMIT_RESET} 2>&1"));
    assert!(output.contains("another directory has served as a:/bricks/2"), "{output}");
    lab.inside("a", "mv /bricks/newer /bricks/1");
    refuses(
        &lab,
        "volume reset-brick v a:/bricks/1 a:/bricks/1 commit force",
        "a:/bricks/1 is not the directory that last served",
    );
    lab.inside("a", "rm -r /bricks/1");
    gluster(&lab, "a", "volume reset-brick v a:/bricks/1 a:/bricks/1 commit");
    await_healed(&lab, "a", 2);
    assert_eq!(lab.inside("a", "cat /bricks/1/f /bricks/2/f"), "old\nold\n");
}

#[test]
fn a_copy_is_outdated_once_its_original_has_served_again() {
    if !can_run("a_copy_is_outdated_once_its_original_has_served_again") {
        return;
    }
    let lab = pairs_with_files("outdated-copy", 2);
    let copy = "cp -a /bricks/2 /bricks/copy";
    for (before_writes, after_writes) in [
        (
            format!("{GLUSTER} {START_RESET} && {copy} && {GLUSTER} volume start v force"),
            "pkill -9 -f '[g]lusterfsd.*bricks-2'",
        ),
        (copy.to_owned(), "gluster --mode=script volume stop v"),
    ] {
        lab.inside("a", &format!("{before_writes} && : > /var/log/glusterfs/glusterd.log"));
        write_files(&lab, "new");
        lab.inside("a", &format!("{after_writes}; sleep 1; cd /bricks && mv 2 original && mv copy 2"));
        lab.expect_status("a", "gluster volume start v force", 1);
        lab.wait_until(
            TIMEOUT,
            "a",
            "grep 'is not the directory that last served' /var/log/glusterfs/glusterd.log",
        );
        lab.inside("a", "cd /bricks && rm -r 2 && mv original 2 && gluster volume start v force");
    }
}

#[test]
fn a_copy_without_replicas_starts_only_as_the_message_says() {
    if !can_run("a_copy_without_replicas_starts_only_as_the_message_says") {
        return;
    }
    let lab = servers("uncounted", &["a"]);
    gluster(&lab, "a", "volume create v a:/bricks/2");
    gluster(&lab, "a", "volume start v");
    write_files(&lab, "old");
    lab.inside("a", "mount -t glusterfs a:/v /v");
    refuses(&lab, "volume add-brick v a:/v/inner force", "is in the mount of a volume");
    lab.inside("a", "umount /v");
    gluster(&lab, "a", "volume stop v");
    lab.inside("a", "cd /bricks && mv 2 original && cp -a original 2");
    refuses(&lab, "volume start v", "nothing shows that it is whole");
    lab.expect_status("a", "gluster volume start v force", 1);
    lab.inside("a", "diff -r --no-dereference /bricks/original /bricks/2");
    gluster(&lab, "a", START_RESET);
    // A repeated command does not take an incomplete copy for the original.
    lab.inside("a", "cd /bricks && mv 2 counted && cp -a counted 2 && : > 2/f");
    gluster(&lab, "a", START_RESET);
    refuses(&lab, COMMIT_RESET, "is incomplete or altered");
    lab.inside("a", "cd /bricks && rm -r 2 && sync -f . && cp -a counted 2");
    gluster(&lab, "a", COMMIT_RESET);
    lab.fault(&["power-cut", "a"]);
    lab.fault(&["power-on", "a"]);
    assert_eq!(
        lab.inside("a", &format!("mount /dev/xvdb /bricks && {START_GLUSTERD} && cat /bricks/2/f")),
        "old\n"
    );
    lab.wait_until(TIMEOUT, "a", "gluster volume status v | grep 'a:/bricks/2 .* Y '");
    write_files(&lab, "new");

    kill_brick(&lab, "a", "2");
    lab.inside("a", "mv /bricks/2 /bricks/unmounted");
    lab.expect_status("a", "gluster volume start v force", 1);
    gluster(&lab, "a", START_RESET);
    lab.inside("a", "cp -a /bricks/unmounted /bricks/2 && : > /bricks/2/f");
    refuses(&lab, COMMIT_RESET, "nothing shows that it is whole");
    lab.inside("a", "rm /var/lib/glusterd/lockstep/served-bricks/*.json");
    refuses(&lab, COMMIT_RESET, "nothing shows that it is whole");
    lab.inside("a", "cd /bricks && rm -r 2 && mv unmounted 2");
    gluster(&lab, "a", COMMIT_RESET);

    gluster(&lab, "a", "volume stop v");
    lab.inside("a", "cd /bricks && mv 2 lost && mv original 2");
    refuses(&lab, "volume start v", "so it may lack files");
    lab.expect_status("a", "gluster volume start v force", 1);
    refuses(&lab, COMMIT_RESET, "repeat the command with --accept-data-loss");
    gluster(&lab, "a", &format!("--accept-data-loss {COMMIT_RESET}"));
}

#[test]
fn the_manuals_copy_from_former_disks_leaves_out_link_files() {
    if !can_run("the_manuals_copy_from_former_disks_leaves_out_link_files") {
        return;
    }
    let manual = include_str!("../../../../../docs/gluster-bricks.md");
    let mut blocks = manual.split("```sh\n").filter_map(|block| block.split_once("```"));
    let (script, _) = blocks.find(|(script, _)| script.contains("rsync")).unwrap();
    let top = std::env::temp_dir().join(format!("lockstep-former-disks-{}", std::process::id()));
    let restore =
        |disk: &str| script.replace("OLD_BRICK", &format!("$top/{disk}")).replace("MOUNT", "$top/mount");
    let whole = format!(
        "set -e; top={}; trap 'rm -r $top' EXIT; mkdir -p $top/1/d $top/1/.glusterfs $top/2/d $top/mount/d; cd $top
         touch 1/link 1/d/moved 1/.glusterfs/handle; chmod 1000 1/link 1/d/moved; echo whole > 2/d/moved
         echo old > 2/d/kept; echo new > mount/d/kept; chmod 700 mount/d; mkdir 2/e; echo deep > 2/e/f
         setfattr -n user.k -v v 2/e/f; setfattr -n trusted.gfid -v x 2/e/f
         {}\n{}\ncd $top/mount; ls -A; cat d/moved d/kept e/f; stat -c %a d; getfattr -m '^(user|trusted)' e/f",
        top.display(),
        restore("1"),
        restore("2")
    );
    let output = std::process::Command::new("sh").args(["-c", &whole]).output().unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "d\ne\nwhole\nnew\ndeep\n700\n# file: e/f\nuser.k\n\n",
        "{output:?}"
    );
}

#[test]
fn swapped_bricks_do_not_start() {
    if !can_run("swapped_bricks_do_not_start") {
        return;
    }
    let lab = pairs_with_files("swapped", 4);
    let swap = "cd /bricks && mv 1 t && mv 3 1 && mv t 3";
    gluster(&lab, "a", "volume stop v");
    lab.inside("a", swap);
    refuses(
        &lab,
        "volume start v",
        "a:/bricks/1 holds another brick of this volume, last served as a:/bricks/3",
    );

    // As GlusterFS leaves them.
    lab.inside("a", "rm -r /var/lib/glusterd/lockstep/served-bricks /bricks/?/.glusterfs/lockstep-brick");
    for words in ["volume start v", "volume start v force"] {
        refuses(&lab, words, "Bricks have changed places between two subvolumes");
    }
    lab.inside("a", swap);
    gluster(&lab, "a", "volume start v");

    // A commit leaves a brick stopped whose own disk is still being changed.
    gluster(&lab, "a", "volume reset-brick v a:/bricks/4 start");
    gluster(&lab, "a", START_RESET);
    gluster(&lab, "a", COMMIT_RESET);
    gluster(&lab, "a", "volume reset-brick v a:/bricks/4 a:/bricks/4 commit force");
}

#[test]
fn a_restored_working_directory_accepts_the_current_disks_and_then_no_older_one() {
    if !can_run("a_restored_working_directory_accepts_the_current_disks_and_then_no_older_one") {
        return;
    }
    let lab = pairs_with_files("restored", 2);
    gluster(&lab, "a", "volume stop v");
    lab.inside("a", "tar -C /var/lib -cf /root/system.tar glusterd; cp -a /bricks/2 /bricks/old");
    gluster(&lab, "a", "volume start v");
    write_files(&lab, "new");
    gluster(&lab, "a", "volume stop v");
    lab.inside(
        "a",
        &format!("{STOP_GLUSTERD}; sleep 1.1; rm -r /var/lib/glusterd; tar -C /var/lib -xf /root/system.tar; {START_GLUSTERD}"),
    );
    lab.wait_until(TIMEOUT, "a", "gluster volume start v");
    gluster(&lab, "a", "volume stop v");
    lab.inside("a", "mv /bricks/2 /bricks/current; mv /bricks/old /bricks/2");
    refuses(&lab, "volume start v", "is not the directory that last served");
}

#[test]
fn a_disk_that_was_filled_after_a_hand_back_is_the_current_one() {
    if !can_run("a_disk_that_was_filled_after_a_hand_back_is_the_current_one") {
        return;
    }
    let lab = pairs_with_files("returned", 2);
    gluster(&lab, "a", "volume stop v");
    gluster(&lab, "a", "hand-back");
    // GlusterFS's self-heal copies no stamp.
    let replace = "cd /bricks; mv 2 old; cp -a old 2; rm 2/.glusterfs/lockstep-*";
    lab.inside("a", &format!("{STOP_GLUSTERD}; {replace}; {START_GLUSTERD}"));
    for words in ["adopt", "volume start v", "volume stop v"] {
        gluster(&lab, "a", words);
    }
    lab.inside("a", "cd /bricks; mv 2 current; mv old 2");
    refuses(&lab, "volume start v", "is not the directory that last served");
}

#[test]
fn a_volume_that_is_created_again_has_no_former_quota_limit() {
    if !can_run("a_volume_that_is_created_again_has_no_former_quota_limit") {
        return;
    }
    let lab = pairs_with_files("limits", 2);
    lab.inside("a", "mount -t glusterfs a:/v /v; mkdir /v/small; umount /v");
    for words in [
        "quota v enable",
        "quota v limit-usage /small 1MB",
        "stop v",
        "delete v",
        "create v replica 2 a:/bricks/1 a:/bricks/2 force",
        "start v",
        "quota v enable",
        "quota v soft-timeout 0",
        "quota v hard-timeout 0",
    ] {
        gluster(&lab, "a", &format!("volume {words}"));
    }
    lab.wait_until(TIMEOUT, "a", "gluster volume quota v list /small | grep -E '^/small +N/A +N/A +[0-9]'");
    lab.inside("a", "mount -t glusterfs a:/v /v; dd if=/dev/zero of=/v/small/f bs=1M count=8 conv=fsync");
}

#[test]
fn a_volume_that_is_created_again_heals_in_the_right_direction() {
    if !can_run("a_volume_that_is_created_again_heals_in_the_right_direction") {
        return;
    }
    let lab = pairs_with_files("again", 2);
    let delete = || lab.inside("a", &format!("{GLUSTER} volume stop v && {GLUSTER} volume delete v"));
    let create = |bricks: &str| {
        gluster(&lab, "a", &format!("volume create v {bricks} force"));
        gluster(&lab, "a", "volume start v");
    };
    // The second round has bricks as GlusterFS leaves them.
    for (round, bricks, forget) in [
        ("first", "a:/bricks/2 a:/bricks/1", "true"),
        ("second", "a:/bricks/1 a:/bricks/2", "rm /bricks/?/.glusterfs/lockstep-*"),
    ] {
        gluster(&lab, "a", START_RESET);
        lab.inside(
            "a",
            &format!("mount -t glusterfs a:/v /v && echo {round} | tee /v/f /v/{round} && umount /v"),
        );
        delete();
        lab.inside("a", forget);
        refuses(&lab, &format!("volume create w replica 2 {bricks} force"), "Create the volume as v");
        create(&format!("replica 2 {bricks}"));
        await_healed(&lab, "a", 2);
        assert_eq!(
            lab.inside("a", &format!("cat /bricks/?/f /bricks/?/{round}")),
            format!("{round}\n").repeat(4)
        );
    }

    delete();
    create("replica 3 arbiter 1 a:/bricks/3 a:/bricks/1 a:/bricks/4");
    await_healed(&lab, "a", 3);
    assert_eq!(lab.inside("a", "cat /bricks/3/first"), "first\n");
    delete();
    refuses(&lab, "volume create v replica 2 a:/bricks/1 a:/bricks/2 force", "last in one subvolume");
    for forget in ["true", "rm /bricks/?/.glusterfs/lockstep-*"] {
        lab.inside("a", forget);
        refuses(
            &lab,
            "volume create v replica 3 a:/bricks/3 a:/bricks/1 a:/bricks/4 force",
            "as an arbiter does",
        );
    }

    lab.inside("a", "mkdir /bricks/plain && echo plain > /bricks/plain/f");
    refuses(&lab, "volume create v replica 2 a:/bricks/plain a:/bricks/1 force", "last in one subvolume");
    create("replica 2 a:/bricks/empty a:/bricks/plain");
    assert_eq!(lab.inside("a", "mount -t glusterfs a:/v /v && cat /v/f && umount /v"), "plain\n");
    await_healed(&lab, "a", 2);
    assert_eq!(lab.inside("a", "cat /bricks/empty/f /bricks/plain/f"), "plain\nplain\n");
    delete();

    create("disperse 3 redundancy 1 a:/bricks/5 a:/bricks/6 a:/bricks/7");
    write_files(&lab, "dispersed");
    delete();
    refuses(&lab, "volume create v disperse 3 a:/bricks/6 a:/bricks/5 a:/bricks/7 force", "former order");
    create("disperse 3 redundancy 1 a:/bricks/5 a:/bricks/6 a:/bricks/7");
    assert_eq!(lab.inside("a", "mount -t glusterfs a:/v /v && cat /v/f && umount /v"), "dispersed\n");
}

#[test]
fn a_heal_keeps_a_file_that_was_in_the_directory_before_the_volume() {
    if !can_run("a_heal_keeps_a_file_that_was_in_the_directory_before_the_volume") {
        return;
    }
    let lab = servers("inherited", &["a"]);
    lab.inside("a", "mkdir /bricks/1 && echo precious > /bricks/1/report");
    gluster(&lab, "a", "volume create v replica 3 a:/bricks/1 a:/bricks/2 a:/bricks/3 force");
    gluster(&lab, "a", "volume set v cluster.granular-entry-heal off");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && echo first > /v/first");
    await_healed(&lab, "a", 3);
    refuses(&lab, "volume reset-brick v a:/bricks/1 start", "would stay: /report");
    gluster(&lab, "a", "--accept-data-loss volume reset-brick v a:/bricks/1 start");
    lab.inside("a", "echo missed > /v/missed");
    gluster(&lab, "a", "--accept-data-loss volume reset-brick v a:/bricks/1 a:/bricks/1 commit force");
    await_healed(&lab, "a", 3);
    assert_eq!(lab.inside("a", "cat /bricks/1/missed /bricks/1/report; umount /v"), "missed\nprecious\n");
}

#[test]
fn a_lookup_copies_an_inherited_file_from_a_brick_that_has_missed_changes() {
    if !can_run("a_lookup_copies_an_inherited_file_from_a_brick_that_has_missed_changes") {
        return;
    }
    let lab = servers("inherited-on-sink", &["a"]);
    lab.inside("a", "mkdir -p /bricks/3/d && echo precious | tee /bricks/3/f /bricks/3/d/g");
    gluster(&lab, "a", "volume create v replica 3 a:/bricks/1 a:/bricks/2 a:/bricks/3 force");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && echo first > /v/first && umount /v");
    await_healed(&lab, "a", 3);
    gluster(&lab, "a", "volume heal v disable");
    without_bricks(&lab, "3", "echo missed > missed");
    assert_eq!(lab.inside("a", "mount -t glusterfs a:/v /v && cat /v/f /v/d/g"), "precious\nprecious\n");
    gluster(&lab, "a", "volume heal v enable");
    await_healed(&lab, "a", 3);
    assert_eq!(lab.inside("a", "cat /bricks/?/f /bricks/?/d/g"), "precious\n".repeat(6));
}

#[test]
fn files_from_before_the_volume_leave_their_brick() {
    if !can_run("files_from_before_the_volume_leave_their_brick") {
        return;
    }
    let lab = servers("predating", &["a"]);
    lab.inside("a", "mkdir -p /bricks/2/d && echo precious | tee /bricks/2/f /bricks/2/d/g");
    gluster(&lab, "a", "volume create v a:/bricks/1 a:/bricks/2 force");
    gluster(&lab, "a", "volume start v");
    gluster(&lab, "a", "volume remove-brick v a:/bricks/2 start");
    lab.wait_until(TIMEOUT, "a", &format!("{GLUSTER} volume remove-brick v a:/bricks/2 commit"));
    assert_eq!(lab.inside("a", "cat /bricks/1/f /bricks/1/d/g"), "precious\nprecious\n");
}

#[test]
fn an_older_copy_does_not_take_a_replicas_place() {
    if !can_run("an_older_copy_does_not_take_a_replicas_place") {
        return;
    }
    let lab = pairs_with_files("older-copy", 2);
    lab.inside("a", "cp -a /bricks/2 /bricks/copy");
    write_files(&lab, "x");
    gluster(&lab, "a", START_RESET);
    lab.inside("a", "cd /bricks && mv 2 current && mv copy 2");
    refuses(&lab, &format!("--accept-data-loss {COMMIT_RESET}"), "is not the directory that last served");
    lab.inside("a", "cd /bricks && rm -r 2 && cp -a current 2");
    gluster(&lab, "a", COMMIT_RESET);
}

#[test]
fn a_link_does_not_give_a_directory_to_two_bricks() {
    if !can_run("a_link_does_not_give_a_directory_to_two_bricks") {
        return;
    }
    let lab = servers("linked", &["a"]);
    lab.inside("a", "ln -s /bricks /alias");
    refuses(&lab, "volume create v replica 2 a:/bricks/1 a:/alias/1 force", "are the same directory");
    gluster(&lab, "a", "volume create v a:/alias/1 force");
    refuses(&lab, "volume create w a:/bricks/1/inner force", "one lies in the other");
    // Advice to move a directory with files aside would take them from the brick.
    lab.inside("a", "mkdir /bricks/1/d && echo kept > /bricks/1/d/f");
    refuses(&lab, "volume add-brick v a:/bricks/1 force", "are the same directory");
    refuses(&lab, "volume add-brick v a:/bricks/1/d force", "one lies in the other");
}
