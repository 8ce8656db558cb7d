//! Reads a table from start to end, and trusts none of its bytes.
use super::block::{self, BlockReader, Handle, TRAILER_BYTES, varint};
use super::{
    ENTRIES, FOOTER_BYTES, INDEX_TYPE, MAGIC, PROPERTIES, PUT, VERSION_AT, damaged, unsupported,
};
use crate::br::Result;
use bytes::Buf;

/// Returns the given number of bytes from an offset within a file.
pub(crate) type ReadAt = Box<dyn FnMut(u64, usize) -> Result<Vec<u8>> + Send>;

/// Holds the index and one data block in memory.
pub(crate) struct TableReader {
    read: ReadAt,
    size: u64,
    checksum: u8,
    index: BlockReader,
    has_compact_index: bool,
    data: BlockReader,
    data_at: Option<Handle>,
    last_key: Vec<u8>,
    entries_left: u64,
}

impl TableReader {
    pub(crate) fn open(mut read: ReadAt, size: u64) -> Result<Self> {
        let footer = size.checked_sub(FOOTER_BYTES as u64).map(|at| read(at, FOOTER_BYTES));
        let Some(footer) = footer.transpose()?.filter(|it| it.ends_with(&MAGIC.to_le_bytes()))
        else {
            return Err(damaged("it is cut off, is no SST file, or needs another encryption key"));
        };
        // TiKV can be set to write any of these.
        let version = (&footer[VERSION_AT..]).get_u32_le();
        if !(2..=5).contains(&version) {
            return Err(unsupported(&format!("RocksDB's format {version}")));
        }
        let mut table = Self {
            read,
            size,
            checksum: footer[0],
            index: BlockReader::default(),
            has_compact_index: false,
            data: BlockReader::default(),
            data_at: None,
            last_key: Vec::new(),
            entries_left: 0,
        };
        let handles = &mut &footer[1..VERSION_AT];
        let properties = table.find_properties(Handle::decode(handles)?)?;
        table.read_properties(properties)?;
        table.index = table.block(Handle::decode(handles)?)?;
        Ok(table)
    }

    fn block(&mut self, handle: Handle) -> Result<BlockReader> {
        if handle.end() > self.size {
            return Err(damaged("a block lies beyond its end"));
        }
        let stored = (self.read)(handle.offset, block::limited(handle.size)? + TRAILER_BYTES)?;
        BlockReader::new(block::unpack(&stored, self.checksum)?)
    }

    fn find_properties(&mut self, list: Handle) -> Result<Handle> {
        let (mut list, mut found) = (self.block(list)?, None);
        while !list.is_at_end() {
            list.advance()?;
            match str::from_utf8(&list.key) {
                Ok(PROPERTIES) => found = Some(Handle::decode(&mut list.value())?),
                Ok("rocksdb.range_del") => return Err(unsupported("a range deletion")),
                Ok("rocksdb.compression_dict") => {
                    return Err(unsupported("a compression dictionary"));
                }
                _ => {}
            }
        }
        found.ok_or_else(|| damaged("it has no properties"))
    }

    fn read_properties(&mut self, handle: Handle) -> Result<()> {
        let mut properties = self.block(handle)?;
        while !properties.is_at_end() {
            properties.advance()?;
            let mut value = properties.value();
            match str::from_utf8(&properties.key) {
                Ok(ENTRIES) => self.entries_left = varint(&mut value)?,
                Ok("rocksdb.index.value.is.delta.encoded") => self.has_compact_index = value != [0],
                Ok(INDEX_TYPE) if value != [0; 4] => {
                    return Err(unsupported("a special kind of index"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn next_block(&mut self) -> Result<()> {
        let handle = if self.has_compact_index {
            self.index.next_compact_handle(self.data_at)?
        } else {
            self.index.advance()?;
            Handle::decode(&mut self.index.value())?
        };
        (self.data, self.data_at) = (self.block(handle)?, Some(handle));
        Ok(())
    }

    /// Returns the next key and its value. The keys ascend strictly.
    pub(crate) fn next_entry(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        match (self.data.is_at_end() && self.index.is_at_end(), self.entries_left) {
            (true, 0) => return Ok(None),
            (false, 1..) => self.entries_left -= 1,
            _ => return Err(damaged("its count of entries is wrong")),
        }
        if self.data.is_at_end() {
            self.next_block()?;
        }
        self.data.advance()?;
        let key = self
            .data
            .key
            .strip_suffix(&PUT)
            .ok_or_else(|| unsupported("an entry other than a put"))?;
        if key <= &self.last_key[..] {
            return Err(damaged("its keys are out of order"));
        }
        key.clone_into(&mut self.last_key);
        Ok(Some((key, self.data.value())))
    }

    /// Returns the bytes that the reader holds.
    pub(crate) fn memory(&self) -> usize {
        self.index.content.capacity() + self.data.content.capacity()
    }
}
