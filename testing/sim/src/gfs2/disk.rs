//! A model of the shared disk, with blocks and journals. It tracks the latest committed contents for the
//! checks.

use std::collections::BTreeMap;

/// The contents of a simulated block. Every change writes a unique number, and 0 means never written.
pub type Content = u64;

/// One transaction's change to a block of the simulated disk.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Change {
    /// The contents of the simulated block that the writer saw before the change.
    pub before: Content,
    /// The contents of the simulated block after the change.
    pub after: Content,
}

/// The changes of one transaction, by block number.
pub type Transaction = BTreeMap<u64, Change>;

/// The on-disk journal of one node.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Journal {
    /// The transactions to replay, in order, if the node dies.
    pub transactions: Vec<Transaction>,
    /// The journal's node has not unmounted cleanly.
    pub is_dirty: bool,
}

/// A request from a simulated mount to the shared disk.
#[derive(Clone, Debug)]
pub enum Io {
    /// Reads the block with this number.
    Read(u64),
    /// Writes journaled contents to a block's home location.
    Write(u64, Content),
    /// Reads the journal with this number.
    ReadJournal(u64),
    /// Appends a transaction to a journal.
    Commit(u64, Transaction),
    /// Empties the journal with this number after a checkpoint. The flag tells whether the journal stays
    /// dirty, that is, its node is still mounted.
    ResetJournal(u64, bool),
}

/// The result of a read or write on the simulated shared disk.
#[derive(Clone, Debug)]
pub enum IoResult {
    /// A write to the simulated disk has completed.
    Written,
    /// The contents of the block that was read.
    Block(Content),
    /// The result of reading a node's journal from the simulated shared disk.
    Journal(Journal),
}

/// The simulated shared disk, with the blocks and journals that all nodes use.
#[derive(Debug)]
pub struct Disk {
    blocks: Vec<Content>,
    journals: Vec<Journal>,
    /// The latest committed contents of each block, whether in a journal or at its home location. These must
    /// never be lost.
    latest: Vec<Content>,
}

impl Io {
    /// Whether the request changes the disk, and so needs a write lease.
    pub fn writes(&self) -> bool {
        !matches!(self, Self::Read(_) | Self::ReadJournal(_))
    }
}

impl Disk {
    /// Creates a simulated disk with zeroed blocks and clean journals.
    pub fn new(blocks: usize, journals: usize) -> Self {
        Self {
            blocks: vec![0; blocks],
            journals: vec![Journal::default(); journals],
            latest: vec![0; blocks],
        }
    }

    /// The number of blocks on the disk.
    pub fn blocks(&self) -> u64 {
        self.blocks.len() as u64
    }

    /// The number of journals on the disk.
    pub fn journals(&self) -> u64 {
        self.journals.len() as u64
    }

    /// The latest committed contents of `block`, which any lock holder must see.
    pub fn latest(&self, block: u64) -> Content {
        self.latest[block as usize]
    }

    /// Performs a read or write.
    ///
    /// # Errors
    /// If a commit overwrites contents that its writer has not seen (a lost update).
    pub fn perform(&mut self, io: &Io) -> Result<IoResult, String> {
        match io {
            Io::Read(block) => return Ok(IoResult::Block(self.blocks[*block as usize])),
            Io::ReadJournal(number) => return Ok(IoResult::Journal(self.journals[*number as usize].clone())),
            Io::Write(block, content) => self.blocks[*block as usize] = *content,
            Io::Commit(number, transaction) => {
                for (block, change) in transaction {
                    self.supersede(*block, *change)?;
                }
                self.journals[*number as usize].transactions.push(transaction.clone());
            }
            Io::ResetJournal(number, is_dirty) => {
                self.journals[*number as usize] = Journal { transactions: Vec::new(), is_dirty: *is_dirty };
            }
        }
        Ok(IoResult::Written)
    }

    fn supersede(&mut self, block: u64, change: Change) -> Result<(), String> {
        let latest = &mut self.latest[block as usize];
        if *latest != change.before {
            return Err(format!(
                "block {block}: {:x} is written over {:x} by a node that saw {:x}",
                change.after, latest, change.before
            ));
        }
        *latest = change.after;
        Ok(())
    }

    /// Describes a block or journal that is wrong after all nodes have unmounted, if there is one.
    pub fn inconsistency(&self) -> Option<String> {
        let lost = (0..self.blocks.len()).find(|block| self.blocks[*block] != self.latest[*block]);
        if let Some(block) = lost {
            return Some(format!("block {block} has {:x}, not {:x}", self.blocks[block], self.latest[block]));
        }
        let dirty = self.journals.iter().position(|journal| *journal != Journal::default());
        dirty.map(|number| format!("journal {number} is not empty"))
    }
}
