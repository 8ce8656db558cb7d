// Records the oldest and newest timestamp in each file of commit records, and scans only the files
// that may have records of a given time. `../times.rs` is the Rust side.
#include <algorithm>
#include <charconv>
#include <memory>
#include <optional>
#include <string>

#include "../binding.h"

using namespace rocksdb;
using namespace troupe;

// Must match `Scan` in `../times.rs`.
struct TimedScan {
    uint64_t sequence, oldest, newest;
    const char* start;
    size_t start_size;
    const char* end;
    size_t end_size;
    void* visitor;
    bool (*visit)(void* visitor, const char* key, size_t key_size, const char* value, size_t value_size);
};

namespace {

// Stored in the files, as decimal numbers.
constexpr const char* OLDEST = "troupe.oldest-timestamp";
constexpr const char* NEWEST = "troupe.newest-timestamp";

class TimesCollector : public TablePropertiesCollector {
  public:
    const char* Name() const override { return "troupe.times"; }

    Status AddUserKey(const Slice& key, const Slice&, EntryType type, SequenceNumber, uint64_t) override {
        if (type != kEntryPut || key.size() < sizeof(uint64_t)) return Status::OK();
        // A key ends with its inverted, big-endian timestamp.
        uint64_t inverted = 0;
        for (unsigned char byte : key.ToStringView().substr(key.size() - sizeof(uint64_t))) {
            inverted = inverted << 8 | byte;
        }
        oldest_ = std::min(oldest_, ~inverted);
        newest_ = std::max(newest_, ~inverted);
        return Status::OK();
    }

    Status Finish(UserCollectedProperties* properties) override {
        properties->merge(GetReadableProperties());
        return Status::OK();
    }

    UserCollectedProperties GetReadableProperties() const override {
        return {{OLDEST, std::to_string(oldest_)}, {NEWEST, std::to_string(newest_)}};
    }

  private:
    uint64_t oldest_ = UINT64_MAX, newest_ = 0;
};

class TimesCollectorFactory : public TablePropertiesCollectorFactory {
  public:
    const char* Name() const override { return "troupe.times"; }
    TablePropertiesCollector* CreateTablePropertiesCollector(Context) override { return new TimesCollector; }
};

std::optional<uint64_t> Number(const TableProperties& table, const char* name) {
    const auto found = table.user_collected_properties.find(name);
    if (found == table.user_collected_properties.end()) return std::nullopt;
    const std::string& text = found->second;
    uint64_t number = 0;
    const auto parsed = std::from_chars(text.data(), text.data() + text.size(), number);
    return parsed.ec == std::errc() ? std::optional(number) : std::nullopt;
}

}  // namespace

extern "C" void troupe_record_times(rocksdb_options_t* options) {
    options->rep.table_properties_collector_factories.push_back(std::make_shared<TimesCollectorFactory>());
}

// Returns false if reading failed.
extern "C" bool troupe_scan_times(rocksdb_t* db, rocksdb_column_family_handle_t* family, TimedScan scan) {
    const OpenSnapshot snapshot(scan.sequence);
    const Slice end(scan.end, scan.end_size);
    ReadOptions options;
    options.snapshot = &snapshot;
    options.iterate_upper_bound = &end;
    options.fill_cache = false;
    // The files of earlier releases have no times.
    options.table_filter = [&scan](const TableProperties& table) {
        return Number(table, OLDEST).value_or(0) <= scan.newest &&
               Number(table, NEWEST).value_or(UINT64_MAX) >= scan.oldest;
    };
    const std::unique_ptr<Iterator> rows(db->rep->NewIterator(options, family->rep));
    for (rows->Seek(Slice(scan.start, scan.start_size)); rows->Valid(); rows->Next()) {
        const Slice key = rows->key(), value = rows->value();
        if (!scan.visit(scan.visitor, key.data(), key.size(), value.data(), value.size())) break;
    }
    return rows->status().ok();
}
