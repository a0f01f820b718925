//! The tables of a primitive's scores on each node, with their causes.

use std::cmp::Reverse;

use cluster_model::{Primitive, Resource, Role, Score};
use cluster_scheduler::{Contribution, Placement, Transition};

use super::{list, placements};
use crate::display::View;

/// Nodes that have the same score for the same reasons.
struct Row<'a> {
    nodes: Vec<&'a str>,
    is_chosen: bool,
    score: Score,
    causes: Vec<(Score, &'a str)>,
}

/// The table for its placement and, in a promotable clone, the one for its promotion.
pub fn tables(transition: &Transition, view: &View<'_>, primitive: &Primitive) -> Vec<String> {
    let instances: Vec<&Placement> = placements(transition, primitive).collect();
    let id = &primitive.id;
    let placement = view.state.nodes.iter().filter_map(|node| {
        let there = instances.iter().find(|own| own.node.as_ref() == Some(&node.name));
        let instance = there.or(instances.iter().find(|own| own.node.is_none())).or(instances.first())?;
        Some(row(transition, instance, &node.name, there.is_some(), false))
    });
    let heading = format!("Where {id} can run. The highest score wins, and a negative one rules a node out:");
    let mut tables = vec![table(&heading, placement.collect())];
    if view.top(id).and_then(Resource::as_clone).is_some_and(|clone| clone.is_promotable) {
        let promotion = instances.iter().filter_map(|instance| {
            Some(row(transition, instance, instance.node.as_ref()?, instance.role == Role::Promoted, true))
        });
        tables.push(table(&format!("Where {id} can be promoted:"), promotion.collect()));
    }
    tables
}

fn row<'a>(
    transition: &Transition,
    instance: &'a Placement,
    node: &'a str,
    is_chosen: bool,
    is_for_promotion: bool,
) -> Row<'a> {
    let applies = |own: &&Contribution| own.node == node && own.is_for_promotion == is_for_promotion;
    let causes: Vec<(Score, &str)> =
        instance.contributions.iter().filter(applies).map(|own| (own.score, own.cause.as_str())).collect();
    let total = transition.scores.iter().rfind(|own| {
        own.resource == instance.resource
            && own.node.as_deref() == Some(node)
            && own.is_for_promotion == is_for_promotion
    });
    let sum = causes.iter().fold(Score::ZERO, |sum, (score, _)| sum + *score);
    // The scheduler's own score for a node does not always show that the node is unavailable.
    let score = total.filter(|_| sum != Score::MINUS_INFINITY).map_or(sum, |total| total.score);
    Row { nodes: vec![node], is_chosen, score, causes }
}

fn table(heading: &str, mut each: Vec<Row<'_>>) -> String {
    each.sort_by_key(|row| (!row.is_chosen, Reverse(row.score)));
    let mut rows: Vec<Row<'_>> = Vec::new();
    for row in each {
        let key = |row: &Row<'_>| (row.is_chosen, row.score);
        match rows.iter_mut().find(|own| key(own) == key(&row) && own.causes == row.causes) {
            Some(same) => same.nodes.extend(row.nodes),
            None => rows.push(row),
        }
    }
    if rows.is_empty() {
        return String::new();
    }
    let mut text = format!("{heading}\n");
    for Row { nodes, is_chosen, score, causes } in &rows {
        text += &format!("  {}: {score}{}\n", list(nodes), if *is_chosen { ", chosen" } else { "" });
        for (score, cause) in causes {
            let sign = if *score > Score::ZERO { "+" } else { "" };
            text += &format!("    {:>9}  {cause}\n", format!("{sign}{score}"));
        }
    }
    let lowest_chosen = rows.iter().filter(|row| row.is_chosen).map(|row| row.score).min();
    if rows.iter().any(|row| !row.is_chosen && Some(row.score) == lowest_chosen) {
        text += "  Among equal scores, the cluster spreads the load.\n";
    }
    text
}
