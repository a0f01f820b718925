//! Writes the frames of one interface as a pcapng file.

use std::io::{self, Write};
use std::time::Duration;

use pcap_file::pcapng::blocks::enhanced_packet::{EnhancedPacketBlock, EnhancedPacketOption};
use pcap_file::pcapng::blocks::interface_description::{
    InterfaceDescriptionBlock, InterfaceDescriptionOption, InterfaceTsResolution,
};
use pcap_file::pcapng::blocks::interface_statistics::{InterfaceStatisticsBlock, InterfaceStatisticsOption};
use pcap_file::pcapng::blocks::section_header::{SectionHeaderBlock, SectionHeaderOption};
use pcap_file::pcapng::{PcapNgBlock, PcapNgWriteError, PcapNgWriter};
use pcap_file::{DataLink, Endianness};

/// A frame's direction from the server's point of view (the low bits of `epb_flags`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Direction {
    Inbound,
    Outbound,
}

impl Direction {
    fn flags(self) -> u32 {
        match self {
            Self::Inbound => 1,
            Self::Outbound => 2,
        }
    }
}

/// A captured frame with its metadata.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    /// The capture time, in nanoseconds since the Unix epoch.
    pub at_unix_ns: u64,
    pub direction: Direction,
    /// The frame's original length, which exceeds the captured length if the frame was truncated.
    pub wire_bytes: u32,
    /// The frame's contents, starting with the Ethernet header.
    pub bytes: &'a [u8],
}

/// The description of a captured network interface, as written to a pcapng Interface Description Block.
#[derive(Clone, Copy, Debug)]
pub struct Interface<'a> {
    /// The interface's name, written as the pcapng option `if_name`.
    pub name: &'a str,
    /// The interface's description, written as the pcapng option `if_description`.
    pub description: &'a str,
    /// The snapshot length: longer frames are truncated.
    pub frame_bytes_max: u32,
}

/// Keeps the kind of an error of the file, such as a full disk.
fn io_error(error: PcapNgWriteError) -> io::Error {
    match error {
        PcapNgWriteError::Io(error) => error,
        other => io::Error::other(other),
    }
}

/// Counts the bytes that pass through it.
struct Counted<W> {
    out: W,
    bytes: u64,
}

impl<W: Write> Write for Counted<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write(bytes).inspect(|written| self.bytes += *written as u64)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

pub struct Writer<W: Write>(PcapNgWriter<Counted<W>>);

impl<W: Write> Writer<W> {
    /// Writes the Section Header Block and the Interface Description Block.
    pub fn new(out: W, program: &str, interface: &Interface<'_>) -> io::Result<Self> {
        let section = SectionHeaderBlock {
            endianness: Endianness::Little,
            options: vec![SectionHeaderOption::UserApplication(program.into())],
            ..SectionHeaderBlock::default()
        };
        let counted = Counted { out, bytes: 0 };
        let mut writer = Self(PcapNgWriter::with_section_header(counted, section).map_err(io_error)?);
        writer.block(InterfaceDescriptionBlock {
            linktype: DataLink::ETHERNET,
            snaplen: interface.frame_bytes_max,
            options: vec![
                InterfaceDescriptionOption::IfName(interface.name.into()),
                InterfaceDescriptionOption::IfDescription(interface.description.into()),
                InterfaceDescriptionOption::IfTsResol(InterfaceTsResolution::NANO),
            ],
        })?;
        Ok(writer)
    }

    pub fn frame(&mut self, frame: &Frame<'_>) -> io::Result<()> {
        self.block(EnhancedPacketBlock {
            interface_id: 0,
            timestamp: Duration::from_nanos(frame.at_unix_ns),
            original_len: frame.wire_bytes,
            data: frame.bytes.into(),
            options: vec![EnhancedPacketOption::Flags(frame.direction.flags())],
        })
    }

    /// Writes the Interface Statistics Block and flushes.
    pub fn finish(&mut self, begin_unix_ns: u64, end_unix_ns: u64, frames: u64) -> io::Result<()> {
        let end = Duration::from_nanos(end_unix_ns);
        self.block(InterfaceStatisticsBlock {
            interface_id: 0,
            timestamp: end,
            options: vec![
                InterfaceStatisticsOption::IsbStartTime(Duration::from_nanos(begin_unix_ns)),
                InterfaceStatisticsOption::IsbEndTime(end),
                InterfaceStatisticsOption::IsbUsrDeliv(frames),
            ],
        })?;
        self.flush()
    }

    /// Flushes the output, which then ends on a block boundary.
    pub fn flush(&mut self) -> io::Result<()> {
        self.0.get_mut().flush()
    }

    /// Returns the file's size so far, including buffered output.
    pub fn written_bytes(&self) -> u64 {
        self.0.get_ref().bytes
    }

    fn block<'a>(&mut self, block: impl PcapNgBlock<'a>) -> io::Result<()> {
        self.0.write_pcapng_block(block).map(drop).map_err(io_error)
    }
}

#[cfg(test)]
mod tests {
    use super::{Direction, Frame, Interface, Writer};

    /// Splits a pcapng file into the types and bodies of its blocks. Panics unless it consists of complete
    /// blocks.
    fn blocks(mut file: &[u8]) -> Vec<(u32, Vec<u8>)> {
        let word = |at: &[u8]| u32::from_le_bytes(at[..4].try_into().expect("four bytes"));
        let mut blocks = Vec::new();
        while !file.is_empty() {
            let kind = word(file);
            let length = word(&file[4..]) as usize;
            assert_eq!(length % 4, 0, "blocks are multiples of four bytes");
            assert_eq!(word(&file[length - 4..]) as usize, length, "the length stands at both ends");
            blocks.push((kind, file[8..length - 4].to_vec()));
            file = &file[length..];
        }
        blocks
    }

    #[test]
    fn blocks_are_whole_and_in_order() {
        let interface = Interface { name: "drbd0:eth0", description: "storage", frame_bytes_max: 2048 };
        let mut writer = Writer::new(Vec::new(), "lockstep 1", &interface).expect("a Vec takes all");
        let at_unix_ns = 0x0123_4567_89AB_CDEF;
        for (direction, bytes) in
            [(Direction::Outbound, &b"12345"[..]), (Direction::Inbound, &b"12345678"[..])]
        {
            writer.frame(&Frame { at_unix_ns, direction, wire_bytes: 9, bytes }).expect("a Vec takes all");
        }
        writer.finish(at_unix_ns, at_unix_ns + 1, 2).expect("a Vec takes all");
        let blocks = blocks(&writer.0.get_ref().out);
        assert_eq!(writer.written_bytes(), writer.0.get_ref().out.len() as u64);
        assert_eq!(blocks.iter().map(|(kind, _)| *kind).collect::<Vec<_>>(), [0x0A0D_0D0A, 1, 6, 6, 5]);
        assert_eq!(blocks[0].1[..4], [0x4D, 0x3C, 0x2B, 0x1A]);
        let expected = [
            &[0, 0, 0, 0][..],
            &[0x67, 0x45, 0x23, 0x01, 0xEF, 0xCD, 0xAB, 0x89],
            &[5, 0, 0, 0, 9, 0, 0, 0],
            b"12345\0\0\0",
            &[2, 0, 4, 0, 2, 0, 0, 0],
            &[0, 0, 0, 0],
        ];
        assert_eq!(blocks[2].1, expected.concat());
    }
}
