//! The paged bitmap, compared with one flag for each block.

use std::collections::BTreeSet;

use super::*;

fn flags(bitmap: &Bitmap) -> Vec<bool> {
    (0..bitmap.bits()).map(|bit| bitmap.is_set(bit)).collect()
}

#[test]
fn changes_around_the_ends_of_words_and_pages_match_a_model() {
    const PAGE: u64 = Page::BITS;
    const ENDS: [u64; 11] =
        [0, 1, 63, 64, PAGE - 1, PAGE, PAGE + 1, 2 * PAGE, 2 * PAGE + 65, 3 * PAGE, 3 * PAGE + 70];
    let mut seed: u64 = 1;
    let mut pick = |count: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % count
    };
    let mut bitmap = Bitmap::new(0);
    let mut on_disk = Bitmap::new(0);
    let mut model = Vec::new();
    for round in 0..300 {
        let snapshot = bitmap.clone();
        let before = model.clone();
        if round % 10 == 0 {
            let bits = ENDS[4 + pick(7)];
            bitmap = bitmap.resized(bits * 8);
            on_disk = Bitmap::new(bits);
            model.resize(bits as usize, true);
        }
        let [a, b] = [(); 2].map(|()| ENDS[pick(11)].min(bitmap.bits()));
        let from = a.min(b);
        let to = a.max(b);
        let is_set = pick(2) == 0;
        let next = |wanted: bool| (from..bitmap.bits()).find(|&bit| model[bit as usize] == wanted);
        assert_eq!((bitmap.next_set(from), bitmap.next_clear(from)), (next(true), next(false)));
        let range = SectorRange { start: from * 8, count: (to - from) * 8 };
        let part = &mut model[from as usize..to as usize];
        assert_eq!(bitmap.any_set(range), part.contains(&true));
        let changed = if is_set { bitmap.set_range(range) } else { bitmap.clear_range(range) };
        assert_eq!(changed, part.iter().filter(|&&flag| flag != is_set).count() as u64);
        part.fill(is_set);
        while let Some(page) = bitmap.take_dirty_page() {
            on_disk.load_page(page, &bitmap.page(page).bytes());
        }
        assert!(flags(&bitmap) == model && flags(&on_disk) == model && flags(&snapshot) == before, "{round}");
        assert_eq!([bitmap.count(), on_disk.count()], [model.iter().filter(|&&flag| flag).count() as u64; 2]);
    }
}

#[test]
fn a_full_sync_of_16_tib_needs_three_pages() {
    let mut bitmap = Bitmap::of_device(32 << 30);
    bitmap.set_all();
    for mib in 0..1000 {
        bitmap.clear_range(SectorRange::new(mib * 2048, 2048));
    }
    assert_eq!(bitmap.pages.iter().map(|page| page.words().as_ptr()).collect::<BTreeSet<_>>().len(), 3);
}
