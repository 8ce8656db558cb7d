// Makes compactions start a new file at the edges of recently ingested ranges. `../gaps.rs` is the Rust side.
#include <algorithm>
#include <chrono>
#include <deque>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "../binding.h"
#include "rocksdb/sst_partitioner.h"

using namespace rocksdb;

namespace {

using Clock = std::chrono::steady_clock;

// Enough for all files that wait in level 0, and for the latest file of each Region that is being loaded.
constexpr size_t MAX_EDGES = 256;
// Shorter than the time after which small files are merged, or a compaction would divide them again.
constexpr auto LIFETIME = std::chrono::minutes(10);

class Partitioner : public SstPartitioner {
  public:
    explicit Partitioner(std::vector<std::string> edges) : edges_(std::move(edges)) {
        std::ranges::sort(edges_, std::greater());
    }

    const char* Name() const override { return "troupe.gaps"; }

    PartitionerResult ShouldPartition(const PartitionerRequest& request) override {
        bool has_crossed = false;
        for (; !edges_.empty() && request.current_user_key->compare(edges_.back()) >= 0; edges_.pop_back()) {
            has_crossed = request.prev_user_key->compare(edges_.back()) < 0;
        }
        return has_crossed ? kRequired : kNotRequired;
    }

    bool CanDoTrivialMove(const Slice&, const Slice&) override { return true; }

  private:
    // Those that the compaction has not passed yet. The next one comes last.
    std::vector<std::string> edges_;
};

class PartitionerFactory : public SstPartitionerFactory {
  public:
    const char* Name() const override { return "troupe.gaps"; }

    void Add(std::string key) {
        const std::lock_guard lock(mutex_);
        if (edges_.size() == MAX_EDGES) edges_.pop_front();
        edges_.emplace_back(std::move(key), Clock::now() + LIFETIME);
    }

    std::unique_ptr<SstPartitioner> CreatePartitioner(const SstPartitioner::Context& context) const override {
        // Manual compactions are the ones that merge small files.
        if (context.is_manual_compaction) return nullptr;
        std::vector<std::string> keys;
        const auto now = Clock::now();
        const std::lock_guard lock(mutex_);
        for (const Edge& edge : edges_) {
            if (now < edge.expiry) keys.push_back(edge.key);
        }
        return keys.empty() ? nullptr : std::make_unique<Partitioner>(std::move(keys));
    }

  private:
    struct Edge {
        std::string key;
        Clock::time_point expiry;
    };

    mutable std::mutex mutex_;
    std::deque<Edge> edges_;
};

}  // namespace

extern "C" void troupe_cut_at_edges(rocksdb_options_t* options) {
    options->rep.sst_partitioner_factory = std::make_shared<PartitionerFactory>();
}

// The column family must have been opened with `troupe_cut_at_edges`.
extern "C" void troupe_add_edges(rocksdb_t* db, rocksdb_column_family_handle_t* family, const char* start,
                                 size_t start_size, const char* end, size_t end_size) {
    const auto factory = std::static_pointer_cast<PartitionerFactory>(db->rep->GetOptions(family->rep).sst_partitioner_factory);
    factory->Add({start, start_size});
    factory->Add({end, end_size});
}
