//! Fuzzes the sectors of an SBD device. The input is the start of each sector in turn: the header, and then slots and
//! mailboxes. All that follows in a sector is zero.

use cluster_sbd::format::{self, Header, Mailbox, NAME_BYTES_MAX, mailbox_sector, slot_sector};

/// More than any sector's fields take.
const HEAD_BYTES: usize = 80;

pub fn run(input: &[u8]) {
    for sector_bytes in [512, 4096] {
        read_device(input, sector_bytes);
    }
}

fn read_device(input: &[u8], sector_bytes: u32) {
    let pad = |head: &[u8]| {
        let mut sector = head.to_vec();
        sector.resize(sector_bytes as usize, 0);
        sector
    };
    let sector = |index: usize| pad(input.chunks(HEAD_BYTES).nth(index).unwrap_or_default());
    let Ok(header) = Header::decode(&sector(0)) else { return };
    assert_eq!(Header::decode(&pad(&header.encode(sector_bytes))), Ok(header));
    for slot in 0..header.slots {
        assert!(mailbox_sector(slot) < header.sectors());
        let Some(node) = format::decode_owner(&sector(slot_sector(slot))) else { continue };
        let mailbox = Mailbox::decode(&sector(mailbox_sector(slot)));
        for name in [&node, &mailbox.sender] {
            assert!(name.chars().count() <= NAME_BYTES_MAX && !name.contains(char::is_control), "{name:?}");
        }
        if let Some(message) = mailbox.message {
            let answer = Mailbox::decode(&pad(&Mailbox::encode(message, &node)));
            assert_eq!(answer.message_name(), mailbox.message_name());
        }
    }
}
