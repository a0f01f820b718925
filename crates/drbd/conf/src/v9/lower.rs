//! Translates DRBD 9's statements to the sections of DRBD 8.4.

use super::model::{Connection, Extensions};
use crate::effective::inherit_sections;
use crate::model::{Config, Resource, Sections, Setting};
use crate::options::Section;

/// Moves the options of connections and templates to the sections that DRBD 8.4 has for them, and `fencing` from
/// `net` to `disk`. A resource with a template then needs no `common` section, and must not inherit from it.
pub fn lower(config: &mut Config) {
    config.version_9 = None;
    config.common.iter_mut().for_each(move_fencing);
    for resource in &mut config.resources {
        let Extensions { connections, meshes, template } = &mut resource.v9;
        let connections = std::mem::take(connections);
        let of_meshes = std::mem::take(meshes).into_iter().flat_map(|mesh| mesh.net);
        let of_connections = connections.iter().flat_map(|connection| connection.net.iter().cloned());
        of_meshes.chain(of_connections).for_each(|setting| replace(&mut resource.sections.net, setting));
        move_fencing(&mut resource.sections);
        if let Some(template) = template {
            move_fencing(&mut template.sections);
            inherit_sections(&template.sections, &mut resource.sections);
        }
        connections.iter().for_each(|connection| apply_resync_options(connection, resource));
    }
}

fn replace(settings: &mut Vec<Setting>, setting: Setting) {
    settings.retain(|other| other.option.name != setting.option.name);
    settings.push(setting);
}

fn move_fencing(sections: &mut Sections) {
    for setting in sections.net.extract_if(.., |setting| setting.option.section == Section::Disk) {
        replace(&mut sections.disk, setting);
    }
}

/// A connection's options override those of the hosts' volumes.
fn apply_resync_options(connection: &Connection, resource: &mut Resource) {
    for volume in resource.hosts.iter_mut().flat_map(|host| &mut host.volumes) {
        let own = connection.volumes.iter().filter(|own| own.number == volume.number);
        for setting in connection.disk.iter().chain(own.flat_map(|own| &own.disk)) {
            replace(&mut volume.disk_options, setting.clone());
        }
    }
}
