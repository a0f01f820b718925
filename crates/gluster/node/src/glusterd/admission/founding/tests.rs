use uuid::Uuid;

use super::*;
use crate::place::Member;

const PAIR: Geometry = Geometry::replicated(2);
const TRIPLE: Geometry = Geometry::replicated(3);
const ARBITRATED: Geometry = Geometry::Replicated { replicas: 3, has_arbiter: true };
const DISPERSED: Geometry = Geometry::Dispersed { disperse_count: 3, redundancy_count: 1 };

/// The bricks of a former set of the volume `v`, which had these numbers.
fn former<const N: usize>(geometry: Geometry, numbers: [u32; N]) -> [Past; N] {
    let set = numbers.map(|number| Member { id: format!("v-client-{number}"), name: format!("a:/{number}") });
    std::array::from_fn(|position| {
        let place = Place { volume_id: Uuid::max(), geometry, set: set.to_vec(), position, version: 1 };
        let files = match geometry {
            DISPERSED => Files::Fragments(3, 1),
            _ if place.is_arbiter() => Files::Empty,
            _ => Files::Whole,
        };
        Past {
            has_entries: true,
            files,
            volume_id: Some(Uuid::max()),
            root_range: Some([numbers[0] as u8; 8]),
            place: Some(place),
            ..Past::default()
        }
    })
}

fn blaming(past: &Past, number: u32) -> Past {
    let mut past = Past { has_pending_heals: true, ..past.clone() };
    past.blamed.insert(format!("v-client-{number}"));
    past
}

fn unplaced(pasts: &[&Past]) -> Vec<Past> {
    pasts.iter().map(|past| Past { place: None, ..(*past).clone() }).collect()
}

fn placed(pasts: &[&Past]) -> Vec<Past> {
    pasts.iter().copied().cloned().collect()
}

fn volume(name: &str, geometry: Geometry, count: usize) -> NewVolume {
    let brick = |at| NewBrick { server: Uuid::nil(), host: "b".into(), path: format!("/{at}") };
    NewVolume {
        name: name.into(),
        id: Uuid::nil(),
        geometry,
        bricks: (0..count).map(brick).collect(),
        user: String::new(),
        password: String::new(),
        force: true,
        thin_arbiter: None,
        brick_numbers: None,
        former_quota_version: None,
    }
}

fn create(geometry: Geometry, pasts: &[Past]) -> Result<Option<Vec<u32>>, Refusal> {
    check(&volume("v", geometry, pasts.len()), pasts, DataLoss::Refused)
}

#[track_caller]
fn refuses(geometry: Geometry, pasts: &[Past], reason: &str) {
    let refusal = create(geometry, pasts).unwrap_err();
    assert!(refusal.0.contains(reason), "{refusal}");
}

#[test]
fn a_blamed_brick_keeps_its_number() {
    let [a, b] = former(PAIR, [0, 1]);
    let [c, d] = former(PAIR, [1, 2]);
    let a = blaming(&a, 1);
    let d = blaming(&d, 1);
    let empty = Past::default();
    for read in [placed, unplaced] {
        assert_eq!(create(PAIR, &read(&[&a, &b])), Ok(None));
        assert_eq!(create(PAIR, &read(&[&b, &a])), Ok(Some(vec![1, 2])));
        assert_eq!(create(PAIR, &read(&[&c, &d])), Ok(Some(vec![1, 2])));
        assert_eq!(create(PAIR, &read(&[&a, &empty])), Ok(None));
        assert_eq!(create(PAIR, &read(&[&empty, &a])), Ok(Some(vec![0, 2])));
    }
}

#[test]
fn a_new_name_needs_healed_bricks() {
    let [a, b] = former(PAIR, [0, 1]);
    let rename = |pasts: Vec<Past>| check(&volume("w", PAIR, 2), &pasts, DataLoss::Accepted);
    for read in [placed, unplaced] {
        assert_eq!(rename(read(&[&b, &a])), Ok(None));
        assert!(rename(read(&[&blaming(&a, 1), &b])).unwrap_err().0.contains("Create the volume as v"));
    }
}

#[test]
fn blame_that_fits_several_directories_is_refused() {
    let [a, b, c] = former(TRIPLE, [0, 1, 2]);
    assert_eq!(create(TRIPLE, &placed(&[&blaming(&a, 1), &b, &c])), Ok(None));
    refuses(TRIPLE, &unplaced(&[&blaming(&a, 1), &b, &c]), "nothing shows which");
    refuses(PAIR, &unplaced(&[&blaming(&a, 1), &blaming(&b, 1)]), "nothing shows which");
}

#[test]
fn only_a_former_set_forms_a_set() {
    let [a, b] = former(PAIR, [0, 1]);
    let [c, d] = former(PAIR, [2, 3]);
    let plain = Past { has_entries: true, files: Files::Whole, ..Past::default() };
    let stranger = Past { volume_id: Some(Uuid::nil()), place: None, ..b.clone() };
    let apart = "last in one subvolume";
    for read in [placed, unplaced] {
        assert_eq!(create(PAIR, &read(&[&d, &c, &a, &b])), Ok(None));
        assert_eq!(create(PAIR, &read(&[&plain, &Past::default()])), Ok(None));
        for pair in [[&a, &c], [&a, &plain], [&plain, &plain], [&a, &stranger]] {
            refuses(PAIR, &read(&pair), apart);
        }
        refuses(PAIR, &read(&[&plain, &blaming(&Past::default(), 0)]), apart);
        refuses(Geometry::replicated(1), &read(&[&a, &b]), "were in one subvolume");
    }
    let [_, _, removed] = former(TRIPLE, [0, 1, 2]);
    refuses(TRIPLE, &[a, b, removed], apart);
}

#[test]
fn an_arbiter_keeps_its_role() {
    let [a, b, c] = former(ARBITRATED, [0, 1, 2]);
    let empty = Past::default();
    for read in [placed, unplaced] {
        assert_eq!(create(ARBITRATED, &read(&[&b, &a, &c])), Ok(None));
        refuses(TRIPLE, &read(&[&a, &b, &c]), "as an arbiter does");
        refuses(ARBITRATED, &read(&[&empty, &b, &a]), "an arbiter does not serve");
        refuses(ARBITRATED, &read(&[&empty, &empty, &c]), "arbiter of empty bricks");
    }
}

#[test]
fn fragments_keep_their_order() {
    let [a, b, c] = former(DISPERSED, [0, 1, 2]);
    let empty = Past::default();
    assert_eq!(create(DISPERSED, &placed(&[&a, &empty, &c])), Ok(None));
    refuses(DISPERSED, &placed(&[&b, &a, &c]), "former order: a:/0 a:/1 a:/2");
    refuses(DISPERSED, &placed(&[&a, &empty, &empty]), "fewer than 2");
    refuses(DISPERSED, &placed(&[&blaming(&a, 1), &b, &empty]), "wait for a heal");
    refuses(DISPERSED, &former(TRIPLE, [0, 1, 2]), "not fragments");
    refuses(TRIPLE, &placed(&[&a, &b, &c]), "only fragments");
    let unknown = unplaced(&[&a, &b, &c]);
    refuses(DISPERSED, &unknown, "--accept-data-loss");
    assert_eq!(check(&volume("v", DISPERSED, 3), &unknown, DataLoss::Accepted), Ok(None));
}
