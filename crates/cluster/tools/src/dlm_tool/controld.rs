//! The output that only a lock manager with `dlm_controld`'s protocol has the data for.

use cluster_api::dlm::admin::{
    ControldNode, ControldStatus, FenceCause, FenceStatus, MembersChange, PendingChange, Wait,
};

/// The lines of `dlm_tool ls` for a lockspace that is stopped.
pub fn pending_change(pending: &PendingChange) -> String {
    let MembersChange { joined, left, failed }: MembersChange = pending.change;
    let wait = match pending.wait {
        Wait::Ring => "ringid".to_owned(),
        Wait::Quorum => "quorum".to_owned(),
        Wait::Fencing => "fencing".to_owned(),
        Wait::Messages => format!("messages {}", pending.missing_messages),
    };
    let members: String = pending.members.iter().map(|node| format!("{node} ")).collect();
    format!(
        "new change    member {} joined {joined} remove {} failed {failed} seq {},{}\nnew status    wait {wait}\nnew members   {members}\n",
        pending.members.len(),
        left + failed,
        pending.sequences.0,
        pending.sequences.1,
    )
}

fn cause(cause: FenceCause) -> &'static str {
    match cause {
        FenceCause::Startup => "startup",
        FenceCause::NodeDown => "nodedown",
        FenceCause::ProcessDown => "procdown",
    }
}

/// `dlm_tool status`. The process ids of fence agents are not known, so they are 0.
pub fn summary(status: &ControldStatus, now_s: u64, wall_s: i64) -> String {
    let mut text = format!(
        "cluster nodeid {} quorate {} ring seq {} {}\ndaemon now {now_s} fence_pid 0 {}\n",
        status.node,
        u8::from(status.is_quorate),
        status.cluster_ring,
        status.daemon_ring,
        if status.is_fencing_unknown { "fence_init" } else { "" },
    );
    for node in status.nodes.iter().filter(|node| node.fencing.is_unseen) {
        text += &format!("startup node {}\n", node.id);
    }
    for ControldNode { id, fencing, is_killed, .. } in &status.nodes {
        let Some(why) = fencing.needed_for else { continue };
        text += &format!(
            "fence {id} {} pid 0 actor {} fail {} fence 0 now {wall_s}{}\n",
            cause(why),
            fencing.actor.unwrap_or(0),
            fencing.failed_wall_s,
            if *is_killed { " killed" } else { "" },
        );
    }
    for ControldNode { id, is_member, added_s, removed_s, fencing, .. } in &status.nodes {
        let FenceStatus { is_unseen, needed_for, actor, failed_s, fenced_s, fenced_wall_s, .. } = fencing;
        let letter = match (is_member, is_unseen) {
            (true, _) => 'M',
            (false, true) => 'U',
            (false, false) => 'X',
        };
        let actor = actor.filter(|_| needed_for.is_none()).unwrap_or(0);
        text += &format!(
            "node {id} {letter} add {added_s} rem {removed_s} fail {failed_s} fence {fenced_s} at {actor} {fenced_wall_s}\n"
        );
    }
    text
}

/// `dlm_tool status -v`, in which `ocf:pacemaker:controld` looks for `stateful_merge_wait`.
pub fn verbose(status: &ControldStatus, now_s: u64) -> String {
    let lines = |values: &[(&str, u64)]| {
        values.iter().map(|(name, value)| format!("{name}={value}\n")).collect::<String>()
    };
    let mut text = format!("our_nodeid {}\n", status.node);
    text += &lines(&[
        ("member_count", status.nodes.iter().filter(|node| node.is_member).count() as u64),
        ("daemon_ringid", status.daemon_ring),
        ("cluster_ringid", status.cluster_ring),
        ("quorate", status.is_quorate.into()),
        ("fence_in_progress_unknown", status.is_fencing_unknown.into()),
        ("monotime", now_s),
        ("stateful_merge_wait", status.is_merge_stuck.into()),
    ]);
    for ControldNode { id, is_member, is_killed, added_s, removed_s, fencing } in &status.nodes {
        text += &format!("nodeid {id}\n");
        text += &lines(&[
            ("member", (*is_member).into()),
            ("killed", (*is_killed).into()),
            ("need_fencing", fencing.needed_for.is_some().into()),
            ("add_time", *added_s),
            ("rem_time", *removed_s),
            ("fail_walltime", fencing.failed_wall_s),
            ("fail_monotime", fencing.failed_s),
            ("fence_walltime", fencing.fenced_wall_s),
            ("fence_monotime", fencing.fenced_s),
        ]);
    }
    text
}
