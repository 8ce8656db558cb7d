// What RocksDB's binding lacks for blob files. `native.rs` is the Rust side.
#include <algorithm>
#include <bit>
#include <cstring>
#include <memory>
#include <ranges>
#include <string_view>

#include "../binding.h"
#include "rocksdb/metadata.h"

using namespace rocksdb;
using namespace troupe;

// These must match their namesakes in `native.rs`.
struct Span {
    const char* data;
    size_t size;
};
struct BlobFile {
    uint64_t number, bytes, garbage;
};
enum class Step : uint8_t { Next, Read };

namespace {

// A table file has a mark at its first and last reference, and at some in between. One property holds
// their keys, and the other their `Mark`s, in little-endian order.
constexpr const char* MARKS = "troupe.blob-marks";
constexpr const char* MARKED_KEYS = "troupe.blob-mark-keys";
static_assert(std::endian::native == std::endian::little);

struct Mark {
    uint64_t key_end;
    // The size of the blobs up to and including this key.
    uint64_t bytes;
};

// Marks stay in memory, so long keys get fewer.
uint64_t MarkDistance(size_t key_size) { return std::max<uint64_t>(64, key_size) << 14; }

Slice SliceOf(Span span) { return {span.data, span.size}; }
Span SpanOf(const Slice& slice) { return {slice.data(), slice.size()}; }

uint64_t TakeVarint(std::string_view& bytes) {
    uint64_t number = 0;
    for (int shift = 0; shift < 64 && !bytes.empty(); shift += 7) {
        const auto byte = static_cast<unsigned char>(bytes.front());
        bytes.remove_prefix(1);
        number |= uint64_t{byte & 0x7fu} << shift;
        if (byte < 0x80) break;
    }
    return number;
}

class BlobCollector : public TablePropertiesCollector {
  public:
    const char* Name() const override { return "troupe.blobs"; }

    Status AddUserKey(const Slice& key, const Slice& value, EntryType type, SequenceNumber, uint64_t) override {
        if (type != kEntryBlobIndex) return Status::OK();
        // A reference is its kind, the file's number, an offset and the size.
        std::string_view reference = value.ToStringView();
        for (int skipped = 0; skipped < 3; ++skipped) TakeVarint(reference);
        bytes_ += TakeVarint(reference);
        last_key_.assign(key.data(), key.size());
        if (marks_.empty() || bytes_ - marked_bytes_ >= MarkDistance(key.size())) AddMark();
        return Status::OK();
    }

    Status Finish(UserCollectedProperties* properties) override {
        if (bytes_ > marked_bytes_) AddMark();
        if (!marks_.empty()) properties->insert({{MARKS, marks_}, {MARKED_KEYS, keys_}});
        return Status::OK();
    }

    UserCollectedProperties GetReadableProperties() const override { return {}; }

  private:
    void AddMark() {
        keys_ += last_key_;
        const Mark mark{keys_.size(), marked_bytes_ = bytes_};
        marks_.append(reinterpret_cast<const char*>(&mark), sizeof mark);
    }

    uint64_t bytes_ = 0, marked_bytes_ = 0;
    std::string last_key_, keys_, marks_;
};

// Returns the size of the blobs that `table` refers to, up to its last mark before `key`.
uint64_t BytesBefore(const TableProperties& table, std::string_view key) {
    const auto& all = table.user_collected_properties;
    const auto marks = all.find(MARKS), keys = all.find(MARKED_KEYS);
    if (marks == all.end() || keys == all.end()) return 0;
    // Marks count from 1.
    const auto mark = [&](size_t number) {
        Mark found{};
        if (number > 0) std::memcpy(&found, marks->second.data() + (number - 1) * sizeof found, sizeof found);
        return found;
    };
    const auto is_before = [&](size_t number) {
        const uint64_t start = mark(number - 1).key_end;
        return std::string_view(keys->second).substr(start, mark(number).key_end - start) < key;
    };
    const auto numbers = std::views::iota(size_t{1}, marks->second.size() / sizeof(Mark) + 1);
    return mark(std::ranges::partition_point(numbers, is_before) - numbers.begin()).bytes;
}

class BlobCollectorFactory : public TablePropertiesCollectorFactory {
  public:
    const char* Name() const override { return "troupe.blobs"; }
    TablePropertiesCollector* CreateTablePropertiesCollector(Context) override { return new BlobCollector; }
};

}  // namespace

extern "C" void troupe_record_blob_bytes(rocksdb_options_t* options) {
    options->rep.table_properties_collector_factories.push_back(std::make_shared<BlobCollectorFactory>());
}

// A file that cannot be read is left out. Whoever needs its rows will report that.
extern "C" uint64_t troupe_blob_bytes(rocksdb_t* db, rocksdb_column_family_handle_t* family, Span start, Span end) {
    const Range range(SliceOf(start), SliceOf(end));
    TablePropertiesCollection tables;
    db->rep->GetPropertiesOfTablesInRange(family->rep, &range, 1, &tables).PermitUncheckedError();
    uint64_t bytes = 0;
    for (const auto& [name, table] : tables) {
        bytes += BytesBefore(*table, range.limit.ToStringView()) - BytesBefore(*table, range.start.ToStringView());
    }
    return bytes;
}

// Returns false if reading failed.
extern "C" bool troupe_scan_lazily(rocksdb_t* db, rocksdb_column_family_handle_t* family, uint64_t sequence, Span start,
                                   Span end, void* visitor, Step (*visit)(void*, Span key, size_t size, bool is_read)) {
    const OpenSnapshot snapshot(sequence);
    const Slice bound = SliceOf(end);
    ReadOptions options;
    options.snapshot = &snapshot;
    options.iterate_upper_bound = &bound;
    options.fill_cache = false;
    options.allow_unprepared_value = true;
    const std::unique_ptr<Iterator> rows(db->rep->NewIterator(options, family->rep));
    for (rows->Seek(SliceOf(start)); rows->Valid(); rows->Next()) {
        // A value in a blob file is empty until it is prepared.
        if (visit(visitor, SpanOf(rows->key()), rows->value().size(), !rows->value().empty()) == Step::Read) {
            if (!rows->PrepareValue()) return false;
            visit(visitor, SpanOf(rows->key()), rows->value().size(), true);
        }
    }
    return rows->status().ok();
}

extern "C" void troupe_list_blobs(rocksdb_t* db, rocksdb_column_family_handle_t* family, void* listing,
                                  void (*add_file)(void*, BlobFile),
                                  void (*add_table)(void*, uint64_t oldest_file, Span first, uint64_t bytes)) {
    ColumnFamilyMetaData all;
    db->rep->GetColumnFamilyMetaData(family->rep, &all);
    for (const BlobMetaData& file : all.blob_files) {
        add_file(listing, {file.blob_file_number, file.total_blob_bytes, file.garbage_blob_bytes});
    }
    for (const LevelMetaData& level : all.levels) {
        for (const SstFileMetaData& table : level.files) {
            if (table.oldest_blob_file_number == 0) continue;
            add_table(listing, table.oldest_blob_file_number, SpanOf(table.smallestkey), table.size);
        }
    }
}

// Returns false if the compaction failed.
extern "C" bool troupe_move_blobs(rocksdb_t* db, rocksdb_column_family_handle_t* family, Span key, double share) {
    CompactRangeOptions options;
    options.exclusive_manual_compaction = false;
    options.bottommost_level_compaction = BottommostLevelCompaction::kForceOptimized;
    options.blob_garbage_collection_policy = BlobGarbageCollectionPolicy::kForce;
    options.blob_garbage_collection_age_cutoff = share;
    const Slice bound = SliceOf(key);
    return db->rep->CompactRange(options, family->rep, &bound, &bound).ok();
}
