// What Troupe's extensions need in order to use the objects of RocksDB's C binding.
#pragma once

#include <charconv>
#include <cstdint>
#include <optional>
#include <string>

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

// Returns a property that a collector has stored in a file as a decimal number.
inline std::optional<uint64_t> Number(const rocksdb::TableProperties& table, const char* name) {
    const auto found = table.user_collected_properties.find(name);
    if (found == table.user_collected_properties.end()) return std::nullopt;
    const std::string& text = found->second;
    uint64_t number = 0;
    const auto parsed = std::from_chars(text.data(), text.data() + text.size(), number);
    return parsed.ec == std::errc() ? std::optional(number) : std::nullopt;
}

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
