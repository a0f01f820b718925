//! Partition table parsing (MBR with logical partitions, and GPT), because the host's kernel may lack it.

use std::io::{self, Read, Seek, SeekFrom};

use mbrman::MBRHeader;
use units::{SECTOR_BYTES, SectorRange};

use crate::loopdev::{KernelPartition, LoopDevice};

/// The maximum number of partitions per disk, which is the kernel's limit.
pub const PARTITIONS_MAX: usize = 255;

/// The partition type of a GPT's protective MBR entry.
const PROTECTIVE: u8 = 0xEE;

/// Number of the first logical partition.
const FIRST_LOGICAL: u32 = 5;

/// An entry of a partition table.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TableEntry {
    /// The partition number, starting at 1.
    pub number: u32,
    pub sectors: SectorRange,
}

/// Reads the partition table. A missing or inconsistent table yields no partitions, so that a boot sector
/// that only resembles one is ignored. Fails only on I/O errors.
pub fn read_table<D: Read + Seek>(disk: &mut D, disk_sectors: u64) -> io::Result<Vec<TableEntry>> {
    let Some(header) = header_at(disk, 0)? else { return Ok(Vec::new()) };
    let entries = [&header.partition_1, &header.partition_2, &header.partition_3, &header.partition_4];
    if entries.iter().any(|entry| entry.sys == PROTECTIVE) {
        return Ok(gpt_partitions(disk, disk_sectors));
    }
    let mut slices = Vec::new();
    let mut extended = None;
    for (number, entry) in (1..).zip(entries).filter(|(_, entry)| entry.is_used() && entry.sectors > 0) {
        let sectors = SectorRange::new(entry.starting_lba.into(), entry.sectors.into());
        if sectors.start == 0 || sectors.end() > disk_sectors {
            return Ok(Vec::new());
        }
        if entry.is_extended() {
            extended = Some(sectors);
            // Like the kernel, expose only enough for a boot loader, so that writes cannot damage the logical
            // partitions.
            slices
                .push(TableEntry { number, sectors: SectorRange::new(sectors.start, sectors.count.min(2)) });
        } else {
            slices.push(TableEntry { number, sectors });
        }
    }
    if let Some(extended) = extended {
        logical_partitions(disk, extended, &mut slices)?;
    }
    let overlap = |a: &TableEntry, b: &TableEntry| a.number != b.number && a.sectors.overlaps(b.sectors);
    if slices.iter().any(|a| slices.iter().any(|b| overlap(a, b))) {
        return Ok(Vec::new());
    }
    Ok(slices)
}

/// Reads the MBR or extended boot record at `sector`. Returns `None` if it has no signature.
fn header_at<D: Read + Seek>(disk: &mut D, sector: u64) -> io::Result<Option<MBRHeader>> {
    let mut bytes = [0; SECTOR_BYTES as usize];
    disk.seek(SeekFrom::Start(sector * SECTOR_BYTES))?;
    disk.read_exact(&mut bytes)?;
    Ok(MBRHeader::read_from(&mut io::Cursor::new(&bytes)).ok())
}

/// Walks the chain of boot records inside the extended partition. A record names its own partition relative
/// to itself and the next record relative to the start of the extended partition.
fn logical_partitions<D: Read + Seek>(
    disk: &mut D,
    extended: SectorRange,
    slices: &mut Vec<TableEntry>,
) -> io::Result<()> {
    let mut record = extended.start;
    let mut number = FIRST_LOGICAL;
    while slices.len() < PARTITIONS_MAX {
        let Some(header) = header_at(disk, record)? else { break };
        let own = &header.partition_1;
        let sectors = SectorRange::new(record + u64::from(own.starting_lba), own.sectors.into());
        if own.is_used() && own.sectors > 0 && sectors.end() <= extended.end() && own.starting_lba > 0 {
            slices.push(TableEntry { number, sectors });
            number += 1;
        }
        let next = extended.start + u64::from(header.partition_2.starting_lba);
        // Require ascending positions, so that a cyclic chain ends.
        if !header.partition_2.is_used() || next <= record || next >= extended.end() {
            break;
        }
        record = next;
    }
    Ok(())
}

fn gpt_partitions<D: Read + Seek>(disk: &mut D, disk_sectors: u64) -> Vec<TableEntry> {
    let config = gpt::GptConfig::new().writable(false).logical_block_size(gpt::disk::LogicalBlockSize::Lb512);
    let Ok(table) = config.open_from_device(ReadOnly(disk)) else { return Vec::new() };
    table
        .partitions()
        .iter()
        .filter(|(_, partition)| partition.is_used())
        .filter(|(_, p)| p.first_lba > 0 && p.first_lba <= p.last_lba && p.last_lba < disk_sectors)
        .take(PARTITIONS_MAX)
        .map(|(&number, p)| TableEntry {
            number,
            sectors: SectorRange::new(p.first_lba, p.last_lba - p.first_lba + 1),
        })
        .collect()
}

/// Adapts a reader to the `gpt` crate, which demands `Write`. All writes fail.
struct ReadOnly<'a, D>(&'a mut D);

impl<D> std::fmt::Debug for ReadOnly<'_, D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ReadOnly")
    }
}

impl<D: Read> Read for ReadOnly<'_, D> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl<D: Seek> Seek for ReadOnly<'_, D> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.0.seek(position)
    }
}

impl<D> io::Write for ReadOnly<'_, D> {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a loop device's partition table. Blocks if the disk hangs.
pub fn table_of(device: LoopDevice) -> io::Result<Vec<TableEntry>> {
    let mut disk = device.open(false)?;
    let disk_sectors = disk.seek(SeekFrom::End(0))? / SECTOR_BYTES;
    read_table(&mut disk, disk_sectors)
}

/// Makes the kernel's partitions of `device` match `wanted`, and returns the result. Partitions in use stay
/// unchanged. Does no disk I/O.
pub fn reconcile(device: LoopDevice, wanted: &[TableEntry]) -> Vec<KernelPartition> {
    let is_wanted =
        |p: &KernelPartition| wanted.contains(&TableEntry { number: p.number, sectors: p.sectors });
    for stale in device.partitions().iter().filter(|p| !is_wanted(p)) {
        // A partition in use stays until the table is read again.
        let _ = device.remove_partition(stale.number);
    }
    let existing: Vec<u32> = device.partitions().iter().map(|p| p.number).collect();
    for slice in wanted.iter().filter(|slice| !existing.contains(&slice.number)) {
        // This fails if the new partition overlaps one in use.
        let _ = device.add_partition(slice.number, slice.sectors);
    }
    device.partitions()
}

/// Removes the kernel's partitions of a loop device that is about to be unbound.
pub fn clear(device: LoopDevice) {
    for partition in device.partitions() {
        // A partition in use disappears with the device.
        let _ = device.remove_partition(partition.number);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use proptest::prelude::{any, proptest};
    use units::SectorRange;

    use super::{TableEntry, read_table};

    const DISK_SECTORS: u64 = 1 << 16;

    /// Encodes an MBR entry as fdisk writes it: status, CHS, type, CHS, start, count.
    fn entry(sys: u8, start: u32, count: u32) -> Vec<u8> {
        [&[0, 0, 2, 0, sys, 0, 3, 0][..], &start.to_le_bytes(), &count.to_le_bytes()].concat()
    }

    fn disk(records: &[(u64, Vec<Vec<u8>>)]) -> Cursor<Vec<u8>> {
        let mut bytes = vec![0; (DISK_SECTORS * 512) as usize];
        for (sector, entries) in records {
            let base = (*sector * 512) as usize;
            for (index, entry) in entries.iter().enumerate() {
                bytes[base + 446 + index * 16..][..16].copy_from_slice(entry);
            }
            bytes[base + 510..base + 512].copy_from_slice(&[0x55, 0xAA]);
        }
        Cursor::new(bytes)
    }

    fn slice(number: u32, start: u64, count: u64) -> TableEntry {
        TableEntry { number, sectors: SectorRange::new(start, count) }
    }

    #[test]
    fn primary_and_logical_partitions() {
        let mut disk = disk(&[
            (0, vec![entry(0x83, 2048, 4096), entry(0x05, 8192, 16384)]),
            (8192, vec![entry(0x83, 64, 1000), entry(0x05, 4096, 2000)]),
            (8192 + 4096, vec![entry(0x83, 64, 1000)]),
        ]);
        let expected = [slice(1, 2048, 4096), slice(2, 8192, 2), slice(5, 8256, 1000), slice(6, 12352, 1000)];
        assert_eq!(read_table(&mut disk, DISK_SECTORS).expect("memory reads"), expected);
    }

    #[test]
    fn an_inconsistent_table_has_no_partitions() {
        let beyond = vec![entry(0x83, 2048, 1 << 20)];
        let overlapping = vec![entry(0x83, 2048, 4096), entry(0x83, 4096, 4096)];
        for entries in [vec![], beyond, overlapping] {
            assert_eq!(read_table(&mut disk(&[(0, entries)]), DISK_SECTORS).expect("memory reads"), []);
        }
    }

    #[test]
    fn a_cyclic_chain_ends() {
        let mut disk = disk(&[
            (0, vec![entry(0x0f, 64, 60000)]),
            (64, vec![entry(0x83, 64, 100), entry(0x05, 1000, 100)]),
            (1064, vec![entry(0x83, 64, 100), entry(0x05, 1000, 100)]),
        ]);
        let expected = [slice(1, 64, 2), slice(5, 128, 100), slice(6, 1128, 100)];
        assert_eq!(read_table(&mut disk, DISK_SECTORS).expect("memory reads"), expected);
    }

    #[test]
    fn guid_partition_table() {
        let mut disk = Cursor::new(vec![0; (DISK_SECTORS * 512) as usize]);
        let mbr = gpt::mbr::ProtectiveMBR::with_lb_size((DISK_SECTORS - 1) as u32);
        mbr.overwrite_lba0(&mut disk).expect("memory writes");
        let mut table = gpt::GptConfig::new()
            .writable(true)
            .logical_block_size(gpt::disk::LogicalBlockSize::Lb512)
            .create_from_device(&mut disk, None)
            .expect("a new table");
        table.add_partition("one", 1 << 20, gpt::partition_types::LINUX_FS, 0, Some(2048)).expect("room");
        table.write().expect("memory writes");
        assert_eq!(read_table(&mut disk, DISK_SECTORS).expect("memory reads"), [slice(1, 2048, 2048)]);
    }

    proptest! {
        #[test]
        fn any_sectors_are_read_without_a_panic(seed in proptest::collection::vec(any::<u8>(), 2048)) {
            let mut bytes = seed;
            bytes[510..512].copy_from_slice(&[0x55, 0xAA]);
            bytes[1534..1536].copy_from_slice(&[0x55, 0xAA]);
            let sectors = bytes.len() as u64 / 512;
            let _ = read_table(&mut Cursor::new(bytes), sectors);
        }
    }
}
