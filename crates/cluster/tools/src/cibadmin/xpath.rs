//! Addresses elements of a CIB by their position, and finds those that an XPath expression selects.

use cluster_cib::Element;
use uppsala::{Document, NodeId, XPathEvaluator};

use crate::tool::Failure;

/// The index of the child to descend into at each level. The root's path is empty.
pub type Path = Vec<usize>;

/// Bounds the work for one expression. The status of 32 nodes with 500 resources has about 100,000 elements.
const NODE_VISITS_MAX: usize = 100_000_000;

pub fn element<'a>(root: &'a Element, path: &[usize]) -> &'a Element {
    path.iter().fold(root, |parent, index| &parent.children[*index])
}

pub fn element_mut<'a>(root: &'a mut Element, path: &[usize]) -> &'a mut Element {
    path.iter().fold(root, |parent, index| &mut parent.children[*index])
}

/// The first element at or below `root` that satisfies `is_wanted`, in document order.
pub fn search(root: &Element, is_wanted: &dyn Fn(&Element) -> bool) -> Option<Path> {
    if is_wanted(root) {
        return Some(Path::new());
    }
    root.children
        .iter()
        .enumerate()
        .find_map(|(index, child)| Some([vec![index], search(child, is_wanted)?].concat()))
}

/// An XPath expression for the element, as `--node-path` prints it.
pub fn spell(root: &Element, path: &[usize]) -> String {
    let step = |depth: usize| match element(root, &path[..depth]) {
        found if found.id().is_empty() => format!("/{}", found.name),
        found => format!("/{}[@id='{}']", found.name, found.id()),
    };
    (0..=path.len()).map(step).collect()
}

/// The selected elements in document order. An attribute stands for its element.
pub fn select(root: &Element, expression: &str) -> Result<Vec<Path>, Failure> {
    let invalid = |why: uppsala::XmlError| {
        Failure::not_found(format!("cannot evaluate the XPath `{expression}`: {why}"))
    };
    let text = root.to_string();
    let mut document = uppsala::parse(&text).map_err(invalid)?;
    document.prepare_xpath();
    let evaluator = XPathEvaluator::new().with_max_node_visits(NODE_VISITS_MAX);
    let nodes = evaluator.select_nodes(&document, document.root(), expression).map_err(invalid)?;
    let mut paths: Vec<Path> = nodes.into_iter().map(|node| path_of(&document, node)).collect();
    paths.sort();
    paths.dedup();
    Ok(paths)
}

fn path_of(document: &Document<'_>, mut node: NodeId) -> Path {
    let mut path = Path::new();
    while let Some(parent) = document.parent(node).filter(|parent| *parent != document.root()) {
        let mut siblings =
            document.children(parent).into_iter().filter(|child| document.element(*child).is_some());
        path.extend(siblings.position(|sibling| sibling == node));
        node = parent;
    }
    path.reverse();
    path
}
