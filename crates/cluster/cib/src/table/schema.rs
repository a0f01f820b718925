//! The elements, attributes and enumerated values of Pacemaker's schema.

use support::Risk::{Degraded, Unsafe};
use support::Support::{Implemented, NoEffect, Unsupported};

use super::Scope::{Attribute, Child, Value};
use super::options::REMOTE;
use super::{Row, row};

const SETS: &str = "cluster_property_set instance_attributes meta_attributes utilization";
const BUNDLES: &str = "containers are not managed; run this cluster under Pacemaker itself";
const TICKETS: &str =
    "there are no tickets, so the resource could run at two sites; run this cluster under Pacemaker itself";

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row(Child("cib"), "configuration", Implemented),
    row(Child("cib"), "status", NoEffect("a running cluster learns the state of resources from probes; only tools read it from a file")),
    row(Child("configuration"), "crm_config nodes resources constraints rsc_defaults op_defaults fencing-topology tags", Implemented),
    row(Child("configuration"), "alerts", Implemented),
    row(Child("configuration"), "acls", NoEffect("it applies only with enable-acl")),
    row(Child("alerts"), "alert", Implemented),
    row(Child("alert"), "recipient select", Implemented),
    row(Child("alert recipient"), "instance_attributes meta_attributes", Implemented),
    row(Child("select"), "select_nodes select_fencing select_resources select_attributes", Implemented),
    row(Child("select_attributes"), "attribute", Implemented),
    row(Child("acls"), "acl_target acl_group acl_role acl_user", NoEffect("it applies only with enable-acl")),
    row(Child("tags"), "tag", Implemented),
    row(Child("tag"), "obj_ref", Implemented),
    row(Child("crm_config"), "cluster_property_set", Implemented),
    row(Child("nodes"), "node", Implemented),
    row(Child("resources"), "primitive template group clone master", Implemented),
    row(Child("resources"), "bundle", Unsupported(Unsafe, BUNDLES)),
    row(Child("group clone master"), "primitive", Implemented),
    row(Child("clone master"), "group", Implemented),
    row(Child("primitive template"), "operations", Implemented),
    row(Child("operations"), "op", Implemented),
    row(Child("node primitive template group clone master op"), "instance_attributes", Implemented),
    row(Child("primitive template group clone master op rsc_defaults op_defaults"), "meta_attributes", Implemented),
    row(Child("node primitive template"), "utilization", Implemented),
    row(Child(SETS), "nvpair rule", Implemented),
    row(Child("constraints"), "rsc_location rsc_colocation rsc_order", Implemented),
    row(Child("constraints"), "rsc_ticket", Unsupported(Unsafe, TICKETS)),
    row(Child("rsc_location rsc_colocation rsc_order"), "resource_set lifetime", Implemented),
    row(Child("resource_set"), "resource_ref", Implemented),
    row(Child("rsc_location lifetime rule"), "rule", Implemented),
    row(Child("rule"), "expression date_expression rsc_expression op_expression", Implemented),
    row(Child("date_expression"), "duration date_spec", Implemented),
    row(Child("fencing-topology"), "fencing-level", Implemented),

    row(Attribute("cib"), "admin_epoch epoch num_updates validate-with", Implemented),
    row(Attribute("cib"), "crm_feature_set have-quorum dc-uuid cib-last-written update-origin update-client update-user \
        execution-date no-quorum-panic", NoEffect("Pacemaker records this for information")),
    row(Attribute("cib"), "remote-tls-port remote-clear-port", Unsupported(Degraded, "the CIB is not served over the network")).except("0"),
    row(Attribute("node primitive template group clone master op"), "description", NoEffect("it is documentation")),
    row(Attribute(SETS), "id id-ref score", Implemented),
    row(Attribute("nvpair"), "id id-ref name value", Implemented),
    row(Attribute("node"), "id uname type", Implemented),
    row(Attribute("node"), "score", Unsupported(Degraded, "use location constraints")).except("0"),
    row(Value("node/type"), "member normal ping", Implemented),
    row(Value("node/type"), "remote", Unsupported(Degraded, REMOTE)),
    row(Attribute("primitive template"), "id class provider type", Implemented),
    row(Attribute("primitive"), "template", Implemented),
    row(Value("class"), "ocf systemd service lsb stonith", Implemented),
    row(Value("class"), "heartbeat upstart nagios", Unsupported(Unsafe, "agents of this class are not run")),
    row(Attribute("group clone master tag obj_ref resource_ref"), "id", Implemented),
    row(Attribute("operations"), "id id-ref", Implemented),
    row(Attribute("op"), "id name interval timeout role enabled on-fail start-delay interval-origin", Implemented),
    row(Attribute("op"), "record-pending", NoEffect("starts, stops, promotions and demotions in progress are always shown")),
    row(Attribute("op"), "requires", Unsupported(Degraded, "Pacemaker 2 removed it; use the resource's meta-attribute")),
    row(Value("op/name"), "start stop monitor promote demote notify reload reload-agent migrate_to migrate_from", Implemented),
    row(Value("op/name"), "meta-data validate-all methods status", NoEffect("the cluster calls this action only if it recurs")),
    row(Value("on-fail"), "ignore demote restart block stop standby fence", Implemented),
    row(Value("on-fail"), "migrate", Unsupported(Degraded, "Pacemaker's schema does not have it; use migration-threshold=1")),
    row(Value("on-fail"), "restart-container", Unsupported(Degraded, REMOTE)),

    row(Attribute("rsc_location"), "id rsc rsc-pattern role node score resource-discovery", Implemented),
    row(Value("resource-discovery"), "always never exclusive", Implemented),
    row(Value("role rsc-role with-rsc-role"), "Stopped Started Unpromoted Slave Promoted Master", Implemented),
    row(Attribute("rule"), "id id-ref role score score-attribute boolean-op", Implemented),
    row(Value("boolean-op"), "and or", Implemented),
    row(Attribute("expression"), "id attribute operation value type value-source", Implemented),
    row(Value("expression/operation"), "eq ne lt gt lte gte defined not_defined", Implemented),
    row(Value("expression/type"), "string integer number version", Implemented),
    row(Value("value-source"), "literal param meta", Implemented),
    row(Attribute("date_expression"), "id operation start end", Implemented),
    row(Value("date_expression/operation"), "in_range gt lt date_spec", Implemented),
    row(Attribute("date_spec"), "id years weekyears months weeks yeardays monthdays weekdays hours minutes seconds", Implemented),
    row(Attribute("date_spec"), "moon", Unsupported(Unsafe, "the phase of the moon is not computed")),
    row(Attribute("date_spec"), "yearsdays", Unsupported(Unsafe, "Pacemaker ignores it, too; the name is yeardays")),
    row(Attribute("duration"), "id years months weeks days hours minutes seconds", Implemented),
    row(Attribute("duration"), "weekyears yeardays yearsdays monthdays weekdays moon",
        Unsupported(Degraded, "Pacemaker ignores it in a duration, too; use years, months, weeks or hours")),
    row(Attribute("rsc_expression"), "id class provider type", Implemented),
    row(Attribute("op_expression"), "id name interval", Implemented),
    row(Attribute("rsc_colocation"), "id score rsc with-rsc rsc-role with-rsc-role node-attribute influence \
        rsc-instance with-rsc-instance", Implemented),
    row(Attribute("rsc_order"), "id kind score symmetrical require-all first then first-action then-action \
        first-instance then-instance", Implemented),
    row(Value("kind"), "Mandatory Optional Serialize", Implemented),
    row(Value("first-action then-action action"), "start stop promote demote", Implemented),
    row(Attribute("resource_set"), "id id-ref sequential require-all ordering role action score kind", Implemented),
    row(Value("ordering"), "group listed", Implemented),
    row(Attribute("fencing-level"), "id index devices target target-pattern target-attribute target-value", Implemented),
    row(Attribute("alert"), "id path", Implemented),
    row(Attribute("recipient"), "id value", Implemented),
    row(Attribute("alert recipient"), "description", NoEffect("it is documentation")),
    row(Attribute("attribute"), "id name", Implemented),
];
