//! A small CIB cannot expand without bounds.

use cluster_cib::Element;

use crate::{read, set, with_xml};

fn repeated(count: usize, text: impl Fn(usize) -> String) -> String {
    (0..count).map(text).collect()
}

fn assert_all_held(cib: &Element, reason: &str, primitives: usize) {
    let reading = read(cib);
    assert!(
        reading.findings.iter().any(|finding| finding.to_string().contains(reason)),
        "{:?}",
        reading.findings
    );
    assert_eq!(
        reading.configuration.primitives().filter(|primitive| primitive.options.is_held).count(),
        primitives
    );
}

#[test]
fn sets_relate_a_limited_number_of_pairs() {
    let members = repeated(500, |n| format!("<resource_ref id='r{n}'/>"));
    let xml =
        format!("<rsc_colocation id='c' score='-1'><resource_set>{members}</resource_set></rsc_colocation>");
    assert_all_held(
        &with_xml(&repeated(500, |n| format!("primitive r{n} Dummy\n")), "constraints", &xml),
        "100000 pairs",
        500,
    );
}

#[test]
fn rules_that_double_at_each_reference_end() {
    let rule = |n: usize| {
        format!("<rule id='r{}' score='1'><rule id-ref='r{n}'/><rule id-ref='r{n}'/></rule>", n + 1)
    };
    let leaf = format!("<expression attribute='{}' operation='defined'/>", "a".repeat(10_000));
    let xml = format!(
        "<rsc_location id='l' rsc='x'><rule id='r0' score='1'>{leaf}</rule>{}</rsc_location>",
        repeated(50, rule)
    );
    assert_all_held(
        &with_xml("primitive x Dummy\nprimitive y Dummy", "constraints", &xml),
        "expand to more than",
        2,
    );
}

#[test]
fn a_large_default_is_not_copied_without_end() {
    let xml = set("meta_attributes", "", &format!("comment={}", "a".repeat(1 << 20)));
    let text = repeated(300, |n| format!("primitive r{n} stonith:fence_x\n"));
    let cib = with_xml(&text, "rsc_defaults", &xml);
    assert_all_held(&cib, "expand to more than", 300);
    assert!(read(&cib).configuration.primitives().all(|device| device.options.is_doubtful));
}
