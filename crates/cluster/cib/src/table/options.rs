//! The names that Pacemaker gives a meaning in sets of name-value pairs, and the agents that need more than it.

use support::Risk::{Degraded, Unsafe};
use support::Support::{Implemented, NoEffect, Unsupported};

use super::Scope::{Agent, FenceParameter, Meta, NodeAttribute, Property, Value};
use super::{Row, Scope, Syntax, row};

const RESOURCE: Scope<'static> = Meta("primitive template group clone master rsc_defaults");
const CLONE: Scope<'static> = Meta("clone master rsc_defaults");

pub(super) const REMOTE: &str = "there are no remote or guest nodes; run this cluster under Pacemaker itself";
const RECORD: &str = "Pacemaker records this for information";
const TRANSITIONS: &str = "it tunes how Pacemaker paces and records its transitions";
const PROTOCOLS: &str = "it tunes the protocols between Pacemaker's daemons";

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row(Property, "maintenance-mode symmetric-cluster stop-all-resources no-quorum-policy start-failure-is-fatal enable-startup-probes \
        stop-orphan-resources stop-removed-resources stop-orphan-actions cancel-removed-actions placement-strategy \
        node-health-strategy node-health-base node-health-green node-health-yellow node-health-red \
        batch-limit migration-limit cluster-recheck-interval dc-deadtime cluster-name accepts-data-loss \
        stonith-enabled fencing-enabled stonith-action fencing-action stonith-timeout fencing-timeout startup-fencing \
        priority-fencing-delay", Implemented),
    row(Property, "dc-version cluster-infrastructure last-lrm-refresh", NoEffect(RECORD)),
    row(Property, "have-watchdog", NoEffect(RECORD)).of(Syntax::Boolean),
    row(Property, "cluster-delay transition-delay crmd-transition-delay transition-idle-timeout", NoEffect(TRANSITIONS)).of(Syntax::Duration),
    row(Property, "node-action-limit pe-error-series-max pe-warn-series-max pe-input-series-max", NoEffect(TRANSITIONS)).of(Syntax::Number),
    row(Property, "load-threshold", NoEffect(TRANSITIONS)),
    row(Property, "concurrent-fencing", NoEffect("lost nodes are always fenced in parallel, within pcmk_action_limit")).of(Syntax::Boolean),
    row(Property, "election-timeout shutdown-escalation join-integration-timeout join-finalization-timeout \
        crmd-integration-timeout crmd-finalization-timeout", NoEffect(PROTOCOLS)).of(Syntax::Duration),
    row(Property, "node-pending-timeout",
        NoEffect("one daemon holds the membership and manages the resources, so no member lacks a controller")).of(Syntax::Duration),
    row(Property, "cluster-ipc-limit", NoEffect(PROTOCOLS)).of(Syntax::Number),
    row(Property, "stonith-max-attempts fencing-max-attempts", NoEffect("fencing is repeated until it succeeds")).of(Syntax::Number),
    row(Property, "shutdown-lock shutdown-lock-limit", Implemented),
    row(Property, "remove-after-stop", Unsupported(Degraded, "a resource's state is kept after a stop")).except("false"),
    row(Property, "enable-acl", Unsupported(Degraded, "access is granted by Lockstep's own roles")).except("false"),
    row(Property, "stonith-watchdog-timeout fencing-watchdog-timeout", Implemented),
    row(Property, "fence-reaction fencing-reaction",
        Unsupported(Degraded, "a node that learns that it was lost stops its resources")).except("stop"),
    row(Property, "is-managed-default", Unsupported(Unsafe, "Pacemaker 2 removed it; set is-managed in rsc_defaults")),
    row(Property, "default-resource-stickiness default-resource-failure-stickiness default-migration-threshold default-action-timeout",
        Unsupported(Degraded, "Pacemaker 2 removed it; use rsc_defaults or op_defaults")),
    row(Property, "expected-quorum-votes", NoEffect("Pacemaker 1 recorded it, and it is removed because Pacemaker 2 rejects it")),
    row(Property, "notification-agent notification-recipient", Unsupported(Degraded, "Pacemaker 2 removed it")),
    row(Value("stonith-action fencing-action"), "reboot off poweroff", Implemented),
    row(Value("no-quorum-policy"), "stop freeze ignore demote suicide fence", Implemented),
    row(Value("placement-strategy"), "default utilization minimal balanced", Implemented),
    row(Value("node-health-strategy"), "none migrate-on-red only-green progressive custom", Implemented),

    row(NodeAttribute, "standby maintenance site-name #health* master-*", Implemented),
    row(NodeAttribute, "resource-discovery-enabled", NoEffect("it applies only to remote nodes")),
    row(NodeAttribute, "terminate", Unsupported(Degraded, "use `crm node fence`")).except("false"),

    row(RESOURCE, "target-role is-managed maintenance priority critical resource-stickiness migration-threshold failure-timeout \
        multiple-active requires provides allow-migrate allow-unhealthy-nodes restart-type", Implemented),
    row(CLONE, "clone-max clone-node-max clone-min globally-unique notify ordered interleave \
        promotable promoted-max master-max promoted-node-max master-node-max", Implemented),
    row(Meta("group"), "ordered collocated", Implemented),
    row(RESOURCE, "description comment", NoEffect("it is documentation")),
    row(RESOURCE, "container-attribute-target remote-addr remote-port remote-connect-timeout remote-allow-migrate",
        NoEffect("it applies only to bundles and guest nodes")),
    row(RESOURCE, "remote-node container", Unsupported(Unsafe, REMOTE)),
    row(RESOURCE, "isolation isolation-host isolation-instance isolation-wrapper", Unsupported(Unsafe, "agents run on the host")),
    row(Value("target-role"), "Stopped Started Unpromoted Slave Promoted Master default", Implemented),
    row(Value("requires"), "nothing quorum fencing unfencing", Implemented),
    row(Value("provides"), "unfencing", Implemented),
    row(Value("multiple-active"), "stop_start stop_only stop_unexpected block", Implemented),
    row(Value("restart-type"), "ignore restart", Implemented),

    row(Meta("alert recipient"), "enabled timeout timestamp-format", Implemented),

    row(FenceParameter, "pcmk_host_list pcmk_host_map pcmk_host_check pcmk_host_argument pcmk_delay_base pcmk_delay_max \
        pcmk_action_limit provides pcmk_reboot_action pcmk_reboot_timeout pcmk_reboot_retries \
        pcmk_off_action pcmk_off_timeout pcmk_off_retries pcmk_on_action pcmk_on_timeout pcmk_on_retries \
        pcmk_monitor_action pcmk_monitor_timeout pcmk_monitor_retries pcmk_list_action pcmk_list_timeout pcmk_list_retries \
        pcmk_status_action pcmk_status_timeout pcmk_status_retries", Implemented),
    row(FenceParameter, "stonith-timeout", NoEffect("Pacemaker does not use it either")),
    row(Value("pcmk_host_check"), "static-list none dynamic-list status", Implemented),

    row(Agent, "stonith:fence_* stonith:external/sbd", Implemented),
    row(Agent, "stonith:null", NoEffect("it is a placeholder that fences no node; crm warns of this")),
    row(Agent, "stonith:*", Unsupported(Unsafe, "the plug-ins of Linux-HA are not run; use a fence_* agent")),
    row(Agent, "ocf:pacemaker:remote", Unsupported(Unsafe, REMOTE)),
    row(Agent, "ocf:* systemd:* service:* lsb:*", Implemented),
];
