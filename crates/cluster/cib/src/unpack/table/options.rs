//! The names that Pacemaker gives a meaning in sets of name-value pairs, and the agents that need more than it.

use support::Risk::{Degraded, Unsafe};
use support::Support::{Implemented, NoEffect, Unsupported};

use super::Scope::{Agent, FenceParameter, Meta, NodeAttribute, PromotableAgent, Property, Value};
use super::{Row, Scope, Syntax, row};

const RESOURCE: Scope<'static> = Meta("primitive group clone master rsc_defaults");
const CLONE: Scope<'static> = Meta("clone master rsc_defaults");

const REMOTE: &str = "there are no remote or guest nodes";
const ELECTION: &str =
    "it finds the current copy of its data through attributes, which agents cannot read or set here";
const RECORD: &str = "Pacemaker records this for information";
const TRANSITIONS: &str = "it tunes Pacemaker's transitions, and Lockstep decides anew after every change";
const PROTOCOLS: &str = "it tunes the protocols between Pacemaker's daemons";
const HEALTH: &str = "node health is not tracked";

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row(Property, "maintenance-mode symmetric-cluster stop-all-resources no-quorum-policy stonith-enabled fencing-enabled \
        stonith-action fencing-action stonith-timeout fencing-timeout startup-fencing dc-deadtime accepts-data-loss", Implemented),
    row(Property, "dc-version cluster-infrastructure cluster-name last-lrm-refresh", NoEffect(RECORD)),
    row(Property, "have-watchdog", NoEffect(RECORD)).of(Syntax::Boolean),
    row(Property, "cluster-delay cluster-recheck-interval transition-delay crmd-transition-delay transition-idle-timeout",
        NoEffect(TRANSITIONS)).of(Syntax::Duration),
    row(Property, "batch-limit migration-limit node-action-limit pe-error-series-max pe-warn-series-max pe-input-series-max",
        NoEffect(TRANSITIONS)).of(Syntax::Number),
    row(Property, "concurrent-fencing", NoEffect(TRANSITIONS)).of(Syntax::Boolean),
    row(Property, "load-threshold", NoEffect(TRANSITIONS)),
    row(Property, "election-timeout shutdown-escalation join-integration-timeout join-finalization-timeout \
        crmd-integration-timeout crmd-finalization-timeout node-pending-timeout", NoEffect(PROTOCOLS)).of(Syntax::Duration),
    row(Property, "cluster-ipc-limit", NoEffect(PROTOCOLS)).of(Syntax::Number),
    row(Property, "stonith-max-attempts fencing-max-attempts", NoEffect("fencing is repeated until it succeeds")).of(Syntax::Number),
    row(Property, "shutdown-lock-limit", NoEffect("it applies only with shutdown-lock")).of(Syntax::Duration),
    row(Property, "node-health-base node-health-green node-health-yellow node-health-red",
        NoEffect("it applies only with a node-health-strategy")).of(Syntax::Number),
    row(Property, "node-health-strategy", Unsupported(Degraded, HEALTH)).except("none"),
    row(Property, "placement-strategy", Unsupported(Degraded, "placement disregards utilization")).except("default"),
    row(Property, "start-failure-is-fatal",
        Unsupported(Degraded, "a failed start is not repeated on the same node before a cleanup or failure-timeout")).except("true"),
    row(Property, "enable-startup-probes", Unsupported(Degraded, "resources are always probed")).except("true"),
    row(Property, "stop-orphan-resources stop-orphan-actions stop-removed-resources cancel-removed-actions",
        Unsupported(Degraded, "what is deleted from the configuration is always stopped")).except("true"),
    row(Property, "remove-after-stop", Unsupported(Degraded, "a resource's state is kept after a stop")).except("false"),
    row(Property, "shutdown-lock", Unsupported(Degraded, "resources move away from a node that shuts down")).except("false"),
    row(Property, "enable-acl", Unsupported(Degraded, "access is granted by Lockstep's own roles")).except("false"),
    row(Property, "priority-fencing-delay",
        Unsupported(Degraded, "priorities do not decide a fencing race; use pcmk_delay_base")).except("0"),
    row(Property, "stonith-watchdog-timeout fencing-watchdog-timeout",
        Unsupported(Degraded, "a watchdog does not count as fencing; configure a fence device")).except("0"),
    row(Property, "fence-reaction fencing-reaction",
        Unsupported(Degraded, "a node that learns that it was lost stops its resources")).except("stop"),
    row(Property, "is-managed-default", Unsupported(Unsafe, "Pacemaker 2 removed it; set is-managed in rsc_defaults")),
    row(Property, "default-resource-stickiness default-resource-failure-stickiness default-migration-threshold default-action-timeout",
        Unsupported(Degraded, "Pacemaker 2 removed it; use rsc_defaults or op_defaults")),
    row(Property, "expected-quorum-votes", NoEffect("Pacemaker 1 recorded it, and it is removed because Pacemaker 2 rejects it")),
    row(Property, "notification-agent notification-recipient",
        Unsupported(Degraded, "Pacemaker 2 removed it")),
    row(Value("stonith-action fencing-action"), "reboot off poweroff", Implemented),
    row(Value("no-quorum-policy"), "stop", Implemented),
    row(Value("no-quorum-policy"), "ignore freeze",
        NoEffect("a node without quorum may not write, so it stops all but the lock manager and GFS2; crm warns of this")),
    row(Value("no-quorum-policy"), "demote suicide fence", Unsupported(Degraded, "a node without quorum stops its resources")),

    row(NodeAttribute, "standby maintenance", Implemented),
    row(NodeAttribute, "site-name #health*", NoEffect("only unsupported rules and strategies read it")),
    row(NodeAttribute, "resource-discovery-enabled", NoEffect("it applies only to remote nodes")),
    row(NodeAttribute, "terminate", Unsupported(Degraded, "use `crm node fence`")).except("false"),
    row(NodeAttribute, "master-*", Unsupported(Degraded, "promotion scores come from the agent and last until the daemon restarts")),

    row(RESOURCE, "target-role is-managed maintenance resource-stickiness migration-threshold failure-timeout requires priority",
        Implemented),
    row(CLONE, "clone-max promotable promoted-max master-max notify ordered interleave", Implemented),
    row(RESOURCE, "description comment", NoEffect("it is documentation")),
    row(RESOURCE, "allow-unhealthy-nodes", NoEffect("it applies only with a node-health-strategy")),
    row(RESOURCE, "container-attribute-target remote-addr remote-port remote-connect-timeout remote-allow-migrate",
        NoEffect("it applies only to bundles and guest nodes")),
    row(RESOURCE, "remote-node container", Unsupported(Unsafe, REMOTE)),
    row(RESOURCE, "isolation isolation-host isolation-instance isolation-wrapper", Unsupported(Unsafe, "agents run on the host")),
    row(RESOURCE, "provides", Unsupported(Unsafe, "nodes are never unfenced")),
    row(RESOURCE, "multiple-active",
        Unsupported(Unsafe, "a resource that is active twice is stopped everywhere and started again")).except("stop_start"),
    row(RESOURCE, "allow-migrate", Unsupported(Degraded, "a resource moves by a stop and a start")).except("false"),
    row(RESOURCE, "critical", Unsupported(Degraded, "a dependent resource always influences placement")).except("true"),
    row(RESOURCE, "restart-type", Unsupported(Degraded, "only mandatory orders restart dependents")).except("ignore"),
    row(CLONE, "globally-unique", Unsupported(Unsafe, "the instances of a clone are anonymous")).except("false"),
    row(CLONE, "clone-node-max promoted-node-max master-node-max",
        Unsupported(Degraded, "a node runs one instance of a clone")).except("1"),
    row(CLONE, "clone-min", Unsupported(Unsafe, "one active instance satisfies an order")).except("0 1"),
    row(Meta("group"), "ordered collocated",
        Unsupported(Degraded, "the members of a group run on one node, in their order")).except("true"),
    row(Value("target-role"), "Stopped Started Unpromoted Slave Promoted Master default", Implemented),
    row(Value("requires"), "nothing quorum fencing", Implemented),
    row(Value("requires"), "unfencing", Unsupported(Unsafe, "nodes are never unfenced")),

    row(FenceParameter, "pcmk_host_list pcmk_host_map pcmk_host_check pcmk_host_argument pcmk_delay_base pcmk_delay_max \
        pcmk_reboot_action pcmk_reboot_timeout pcmk_off_action pcmk_off_timeout pcmk_on_action pcmk_on_timeout \
        pcmk_monitor_action pcmk_monitor_timeout", Implemented),
    row(FenceParameter, "pcmk_reboot_retries pcmk_off_retries pcmk_on_retries pcmk_monitor_retries",
        NoEffect("fencing is repeated until it succeeds, and a monitor at its interval")),
    row(FenceParameter, "pcmk_list_action pcmk_list_timeout pcmk_list_retries pcmk_status_action pcmk_status_timeout pcmk_status_retries",
        NoEffect("a device is not queried first; it fails for a port that it does not have")),
    row(FenceParameter, "pcmk_action_limit", NoEffect("it limits the load on a device, and a refused attempt is repeated")),
    row(FenceParameter, "stonith-timeout", NoEffect("Pacemaker does not use it either")),
    row(FenceParameter, "provides", Unsupported(Unsafe, "nodes are never unfenced")),
    row(Value("pcmk_host_check"), "static-list none dynamic-list status", Implemented),

    row(Agent, "stonith:fence_scsi stonith:fence_mpath", Unsupported(Unsafe, "it needs unfencing, and nodes are never unfenced")),
    row(Agent, "stonith:fence_watchdog", Unsupported(Unsafe, "a watchdog does not count as fencing")),
    row(Agent, "stonith:fence_*", Implemented),
    row(Agent, "stonith:null", NoEffect("it is a placeholder that fences no node; crm warns of this")),
    row(Agent, "stonith:*", Unsupported(Unsafe, "the plug-ins of Linux-HA are not run; use a fence_* agent")),
    row(Agent, "ocf:linbit:drbd",
        Unsupported(Unsafe, "it needs the kernel's DRBD and all of Pacemaker's notifications; use ocf:lockstep:drbd")),
    row(Agent, "ocf:pacemaker:remote", Unsupported(Unsafe, REMOTE)),
    row(Agent, "ocf:pacemaker:ping ocf:pacemaker:pingd ocf:pacemaker:attribute ocf:pacemaker:ifspeed ocf:pacemaker:SysInfo \
        ocf:pacemaker:Health* ocf:heartbeat:pingd ocf:heartbeat:ethmonitor ocf:heartbeat:SysInfo ocf:heartbeat:NodeUtilization",
        Unsupported(Degraded, "it sets node attributes, which agents cannot do here")),
    row(Agent, "ocf:heartbeat:galera ocf:heartbeat:rabbitmq-cluster ocf:heartbeat:pgsqlms ocf:heartbeat:SAPHana* ocf:suse:SAPHana*",
        Unsupported(Unsafe, ELECTION)),
    row(PromotableAgent, "ocf:heartbeat:pgsql ocf:heartbeat:mysql ocf:heartbeat:mariadb ocf:heartbeat:redis ocf:heartbeat:db2",
        Unsupported(Unsafe, ELECTION)),
    row(Agent, "ocf:* systemd:* service:* lsb:*", Implemented),
];
