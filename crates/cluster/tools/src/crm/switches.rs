//! Makes `start`, `stop`, `manage` and `maintenance` reach every primitive. A template's value overrides that of a
//! group, and a rule can override the primitive's own.

use cluster_cib::{EditError, Element, find_resource};
use cluster_manager_api::Adjustment;
use cluster_model::{Primitive, TargetRole};
use jiff::ZonedDateTime;

use super::{adjust, apply};
use crate::{CommandResult, manager, tool};

/// The setting that a command gives to resources.
#[derive(Clone, Copy)]
pub enum Switch {
    Stopped(bool),
    Managed(bool),
    Maintenance(bool),
}

/// The primitives of `ids`, with the settings that apply to them in `cib`.
fn primitives(cib: &Element, ids: &[String]) -> Vec<Primitive> {
    let configuration = cluster_cib::read(cib, &ZonedDateTime::now()).configuration;
    ids.iter().flat_map(|id| configuration.primitives_of(id)).cloned().collect()
}

fn set_maintenance(cib: &mut Element, id: &str, is_on: bool) -> Result<(), EditError> {
    fn clear_members(resource: &mut Element) {
        for member in resource.children.iter_mut().filter(|child| child.is_resource()) {
            member.set_pair("meta_attributes", "maintenance", None);
            clear_members(member);
        }
    }
    let resource = find_resource(cib, id)?;
    resource.set_pair("meta_attributes", "maintenance", Some(&is_on.to_string()));
    clear_members(resource);
    cluster_cib::repair(cib);
    Ok(())
}

impl Switch {
    /// Gives the setting to the resources `ids`, or changes nothing if a rule keeps it from one of their primitives.
    pub fn set(self, ids: &[String]) -> CommandResult {
        let mut preview = manager::query()?;
        self.edit(&mut preview, ids)?;
        let resisting = self.unreached(&preview, ids);
        self.edit(&mut preview, &resisting)?;
        if let Some(id) = self.unreached(&preview, ids).first() {
            let name = self.attribute();
            return Err(format!(
                "a rule in the meta-attributes of `{id}` sets {name}, and overrides this command; change it with \
                 `crm configure edit {id}`"
            )
            .into());
        }
        let all = [ids, &resisting].concat();
        match self {
            Self::Maintenance(_) => manager::change(|cib| self.edit(cib, &all))?,
            Self::Stopped(_) | Self::Managed(_) => adjust(all.iter().filter_map(|id| self.adjustment(id)))?,
        }
        primitives(&preview, ids)
            .iter()
            .filter_map(|primitive| self.remark(primitive))
            .for_each(|it| tool::warn(&it));
        Ok(())
    }

    const fn attribute(self) -> &'static str {
        match self {
            Self::Stopped(_) => "target-role",
            Self::Managed(_) => "is-managed",
            Self::Maintenance(_) => "maintenance",
        }
    }

    /// The daemon has no request for maintenance.
    fn adjustment(self, id: &str) -> Option<Adjustment> {
        match self {
            Self::Stopped(is_stopped) => {
                let role = if is_stopped { "Stopped" } else { "Started" };
                Some(Adjustment::TargetRole(id.to_owned(), Some(role.to_owned())))
            }
            Self::Managed(is_managed) => Some(Adjustment::Managed(id.to_owned(), is_managed)),
            Self::Maintenance(_) => None,
        }
    }

    fn edit(self, cib: &mut Element, ids: &[String]) -> Result<(), EditError> {
        ids.iter().try_for_each(|id| match self {
            Self::Maintenance(is_on) => set_maintenance(cib, id, is_on),
            Self::Stopped(_) | Self::Managed(_) => apply(cib, self.adjustment(id).as_slice()),
        })
    }

    /// The primitives of `ids` to which the setting does not apply in `cib`.
    fn unreached(self, cib: &Element, ids: &[String]) -> Vec<String> {
        let applies = |Primitive { options, .. }: &Primitive| match self {
            Self::Stopped(is_stopped) => (options.target_role == TargetRole::Stopped) == is_stopped,
            Self::Managed(is_managed) => options.is_managed == is_managed,
            Self::Maintenance(is_on) => options.is_in_maintenance == is_on,
        };
        primitives(cib, ids).into_iter().filter(|primitive| !applies(primitive)).map(|it| it.id).collect()
    }

    /// A warning if the other of the two settings still keeps the cluster from managing a primitive.
    fn remark(self, Primitive { id, options, .. }: &Primitive) -> Option<String> {
        match self {
            Self::Managed(true) if options.is_in_maintenance => {
                Some(format!("`{id}` stays unmanaged until `crm resource maintenance {id} off`"))
            }
            Self::Maintenance(false) if !options.is_managed => {
                Some(format!("`{id}` stays unmanaged until `crm resource manage {id}`"))
            }
            _ => None,
        }
    }
}
