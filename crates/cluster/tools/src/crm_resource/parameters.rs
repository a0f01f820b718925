//! The commands that get, set and delete a resource's parameters, meta-attributes and utilization.

use cluster_cib::{Element, find_resource};
use cluster_model::{Colocation, Score, evaluate};

use super::Context;
use crate::manager;
use crate::tool::attribute_set::{Selector, Updated};
use crate::tool::{Failure, Output};

fn selector<'a>(context: &Context<'a>, name: &'a str) -> Selector<'a> {
    let tag = match (context.line.meta, context.line.utilization) {
        (true, _) => "meta_attributes",
        (_, true) => "utilization",
        _ => "instance_attributes",
    };
    Selector {
        tag,
        set_id: context.line.set_name.as_deref(),
        id: context.line.nvpair.as_deref(),
        name: Some(name),
    }
}

pub fn get(context: &Context<'_>, name: &str, output: &mut Output) -> Result<(), Failure> {
    let id = context.id()?;
    let node = context.places(id).first().map(|(node, _)| context.attributes_of(node)).unwrap_or_default();
    let primitive = context.snapshot.configuration().primitive(id);
    let mut cib = context.snapshot.cib().clone();
    let effective = match primitive {
        Some(primitive) if context.line.meta => primitive.options.meta.get(name).cloned(),
        Some(primitive) if context.line.utilization => evaluate(&primitive.utilization, &node).remove(name),
        Some(primitive) => evaluate(&primitive.parameters, &node).remove(name),
        None => None,
    };
    // The model leaves out what has no effect on a primitive, such as its clone's own options.
    let owners = [Some(id), context.top(id).map(cluster_model::Resource::id)];
    let tag = selector(context, name).tag;
    let mut owners = owners.into_iter().flatten().filter(|_| primitive.is_none() || context.line.meta);
    let written =
        || owners.find_map(|id| find_resource(&mut cib, id).ok()?.pair(tag, name).map(str::to_owned));
    let Some(value) = effective.or_else(written) else {
        eprintln!("Attribute '{name}' not found for '{id}'");
        return Ok(());
    };
    output.line(&value);
    let item = Element::new("item").with("name", name).with_text(value);
    output.element(Element::new("list").with("name", "attributes").with("count", "1").with_children([item]));
    Ok(())
}

/// The resources whose attribute is changed in place of that of `id`. A value of a member overrides its parent's,
/// and an option of a clone has no effect on its primitive.
fn targets(
    context: &Context<'_>,
    cib: &mut Element,
    (id, selector): (&str, Selector<'_>),
    verb: &str,
    notes: &mut Vec<String>,
) -> Result<Vec<String>, Failure> {
    let resource: &Element = find_resource(cib, id)?;
    let name = selector.name.unwrap_or_default();
    let has_it = |resource: &&Element| resource.is_resource() && !selector.find(resource).is_empty();
    if context.line.force {
        return Ok(vec![id.to_owned()]);
    }
    if let Some(clone) = context.clone_around(id).filter(|clone| clone.child.id() == id) {
        if context.line.meta && !has_it(&resource) {
            notes.push(format!("Performing {verb} of '{name}' on '{}', the parent of '{id}'", clone.id));
            return Ok(vec![clone.id.clone()]);
        }
        return Ok(vec![id.to_owned()]);
    }
    let members: Vec<String> =
        resource.children.iter().filter(has_it).map(|member| member.id().to_owned()).collect();
    match &members[..] {
        [child] if resource.name != "group" => {
            notes.push(format!("A value for '{name}' already exists in child '{child}', performing {verb} on that instead of '{id}'"));
            Ok(members)
        }
        _ => Ok(members.into_iter().filter(|_| context.line.meta).chain([id.to_owned()]).collect()),
    }
}

/// `id`, followed by the resources that want to run with it, directly or not.
fn with_dependents<'a>(colocations: &'a [Colocation], id: &'a str) -> Vec<&'a str> {
    let mut found = vec![id];
    let mut next: usize = 0;
    while let Some(primary) = found.get(next).copied() {
        for colocation in
            colocations.iter().filter(|own| own.primary.resource == primary && own.score > Score::ZERO)
        {
            if !found.contains(&colocation.dependent.resource.as_str()) {
                found.push(&colocation.dependent.resource);
            }
        }
        next += 1;
    }
    found
}

pub fn set(context: &Context<'_>, name: &str, output: &mut Output) -> Result<(), Failure> {
    let value = context.line.parameter_value.as_deref().filter(|value| !value.is_empty());
    let value = value.ok_or_else(|| Failure::usage("You need to supply a value with the -v option"))?;
    let is_recursive = context.line.recursive && context.line.meta;
    let colocations: &[Colocation] =
        if is_recursive { &context.snapshot.configuration().colocations } else { &[] };
    let ids = with_dependents(colocations, context.id()?);
    let selector = selector(context, name);
    let notes = manager::transact(|cib| {
        let mut notes: Vec<String> = Vec::new();
        for id in &ids {
            for target in targets(context, cib, (id, selector), "update", &mut notes)? {
                let Updated { id, set_id } = selector.update(
                    find_resource(cib, &target)?,
                    &format!("{target}-{}", selector.tag),
                    value,
                )?;
                let set = set_id.map(|id| format!(" set={id}")).unwrap_or_default();
                notes.push(format!("Set '{target}' option: id={id}{set} name={name} value={value}"));
            }
        }
        Ok::<_, Failure>(notes)
    })?;
    notes.into_iter().for_each(|note| context.inform(output, note));
    Ok(())
}

pub fn delete(context: &Context<'_>, name: &str, output: &mut Output) -> Result<(), Failure> {
    let id = context.id()?;
    let selector = selector(context, name);
    let notes = manager::transact(|cib| {
        let mut notes: Vec<String> = Vec::new();
        for target in targets(context, cib, (id, selector), "delete", &mut notes)? {
            let deleted = selector.delete(find_resource(cib, &target)?)?;
            notes.extend(
                deleted.map(|pair| format!("Deleted '{target}' option: id={} name={name}", pair.id())),
            );
        }
        Ok::<_, Failure>(notes)
    })?;
    notes.into_iter().for_each(|note| context.inform(output, note));
    Ok(())
}
