// What Troupe's extensions need in order to use the objects of RocksDB's C binding.
#pragma once

#include <cstdint>

#include "rocksdb/db.h"
#include "rocksdb/snapshot.h"
#include "rocksdb/table_properties.h"

// As in RocksDB's `db/c.cc`, up to the fields that are used here.
struct rocksdb_t {
    rocksdb::DB* rep;
};
struct rocksdb_options_t {
    rocksdb::Options rep;
};
struct rocksdb_column_family_handle_t {
    rocksdb::ColumnFamilyHandle* rep;
    bool immortal;
};

namespace troupe {

// The binding hides its snapshot, which the caller keeps open. An iterator asks only for the number.
class OpenSnapshot : public rocksdb::Snapshot {
  public:
    explicit OpenSnapshot(rocksdb::SequenceNumber sequence) : sequence_(sequence) {}
    rocksdb::SequenceNumber GetSequenceNumber() const override { return sequence_; }
    int64_t GetUnixTime() const override { return 0; }
    uint64_t GetTimestamp() const override { return 0; }

  private:
    const rocksdb::SequenceNumber sequence_;
};

}  // namespace troupe
