// A RocksDB file system that encrypts. It only connects RocksDB's wrappers for encrypted files to
// `../encrypted.rs`, which has the headers and ciphers. RocksDB's own encrypted file system cannot
// read plain files, which a directory holds while it is converted.
#include <algorithm>
#include <memory>
#include <string>

#include "rocksdb/env.h"
#include "rocksdb/env_encryption.h"
#include "rocksdb/file_system.h"

using namespace rocksdb;

// Must match `Callbacks` in `../encrypted.rs`.
struct Callbacks {
    void* keys;
    size_t header_bytes;
    void* (*begin_file)(void* keys, char* header);
    bool (*cipher_of)(void* keys, const char* head, size_t size, void** cipher);
    void (*apply)(void* cipher, uint64_t offset, char* data, size_t size);
    void (*drop_cipher)(void* cipher);
    void (*drop_keys)(void* keys);
};

// As in RocksDB's `db/c.cc`.
struct rocksdb_env_t {
    Env* rep;
    bool is_default;
};

namespace {

class Stream : public BlockAccessCipherStream {
  public:
    Stream(const Callbacks& rust, void* cipher) : rust_(rust), cipher_(cipher) {}
    ~Stream() override { rust_.drop_cipher(cipher_); }

    // RocksDB's offsets include the header.
    Status Encrypt(uint64_t offset, char* data, size_t size) override {
        rust_.apply(cipher_, offset - rust_.header_bytes, data, size);
        return Status::OK();
    }
    Status Decrypt(uint64_t offset, char* data, size_t size) override {
        return Encrypt(offset, data, size);
    }
    size_t BlockSize() override { return 16; }

  protected:
    // Only the two methods that are overridden above would call these.
    void AllocateScratch(std::string&) override {}
    Status EncryptBlock(uint64_t, char*, char*) override { return Status::NotSupported(); }
    Status DecryptBlock(uint64_t, char*, char*) override { return Status::NotSupported(); }

  private:
    const Callbacks rust_;
    void* const cipher_;
};

// Reads a file up to `end`, which includes the header.
class BoundedFile : public EncryptedSequentialFile {
  public:
    BoundedFile(std::unique_ptr<FSSequentialFile> file, std::unique_ptr<Stream> stream,
                size_t header_bytes, uint64_t end)
        : EncryptedSequentialFile(std::move(file), std::move(stream), header_bytes), end_(end) {}

    IOStatus Read(size_t size, const IOOptions& options, Slice* result, char* scratch,
                  IODebugContext* debug) override {
        size = std::min<uint64_t>(size, end_ - std::min(end_, offset_));
        return EncryptedSequentialFile::Read(size, options, result, scratch, debug);
    }

  private:
    const uint64_t end_;
};

// A power failure can leave zeros after a manifest's last record. RocksDB would skip them, but not
// the noise that they decrypt to. Moves `end` back to hide all but six: a record's last bytes can
// be zero by chance, and RocksDB ignores a rest that is shorter than a record's header.
IOStatus HideZeros(const FSRandomAccessFile& file, uint64_t* end, IODebugContext* debug) {
    char buffer[4096];
    for (uint64_t zeros_from = *end; zeros_from > 0;) {
        const size_t size = std::min<uint64_t>(zeros_from, sizeof buffer);
        zeros_from -= size;
        Slice read;
        IOStatus status = file.Read(zeros_from, size, IOOptions(), &read, buffer, debug);
        if (!status.ok()) return status;
        const size_t last = read.ToStringView().find_last_not_of('\0');
        if (last != std::string_view::npos) {
            *end = std::min(*end, zeros_from + last + 1 + 6);
            break;
        }
    }
    return IOStatus::OK();
}

// Temporary files become CURRENT, IDENTITY and OPTIONS, and the write-ahead log gets no rows.
bool StaysPlain(const std::string& name) {
    return name.ends_with(".dbtmp") || name.ends_with(".log");
}

class EncryptingFileSystem : public FileSystemWrapper {
  public:
    explicit EncryptingFileSystem(const Callbacks& rust)
        : FileSystemWrapper(FileSystem::Default()), rust_(rust) {}
    ~EncryptingFileSystem() override { rust_.drop_keys(rust_.keys); }

    const char* Name() const override { return "TroupeEncryptingFileSystem"; }

    // Asynchronous reads and the like would bypass the cipher.
    void SupportedOps(int64_t& supported) override {
        target()->SupportedOps(supported);
        supported &= 1 << FSSupportedOps::kFSPrefetch;
    }

    IOStatus NewWritableFile(const std::string& name, const FileOptions& options,
                             std::unique_ptr<FSWritableFile>* file, IODebugContext* debug) override {
        IOStatus status = target()->NewWritableFile(name, options, file, debug);
        if (!status.ok() || StaysPlain(name)) return status;
        std::string header(rust_.header_bytes, 0);
        auto stream = std::make_unique<Stream>(rust_, rust_.begin_file(rust_.keys, header.data()));
        status = (*file)->Append(header, options.io_options, debug);
        if (!status.ok()) {
            file->reset();
            target()->DeleteFile(name, options.io_options, debug).PermitUncheckedError();
            return status;
        }
        *file = std::make_unique<EncryptedWritableFile>(std::move(*file), std::move(stream),
                                                        rust_.header_bytes);
        return status;
    }

    IOStatus NewRandomAccessFile(const std::string& name, const FileOptions& options,
                                 std::unique_ptr<FSRandomAccessFile>* file,
                                 IODebugContext* debug) override {
        std::unique_ptr<Stream> stream;
        IOStatus status = Open(name, options, file, &stream, debug);
        if (status.ok() && stream) {
            *file = std::make_unique<EncryptedRandomAccessFile>(std::move(*file), std::move(stream),
                                                                rust_.header_bytes);
        }
        return status;
    }

    IOStatus NewSequentialFile(const std::string& name, const FileOptions& options,
                               std::unique_ptr<FSSequentialFile>* file,
                               IODebugContext* debug) override {
        std::unique_ptr<FSRandomAccessFile> head;
        std::unique_ptr<Stream> stream;
        IOStatus status = target()->NewSequentialFile(name, options, file, debug);
        if (status.ok()) status = Open(name, options, &head, &stream, debug);
        if (!status.ok() || !stream) return status;
        uint64_t end = 0;
        status = target()->GetFileSize(name, options.io_options, &end, debug);
        if (status.ok()) status = HideZeros(*head, &end, debug);
        if (status.ok()) status = (*file)->Skip(rust_.header_bytes);
        *file = std::make_unique<BoundedFile>(std::move(*file), std::move(stream),
                                              rust_.header_bytes, end);
        return status;
    }

    IOStatus GetFileSize(const std::string& name, const IOOptions& options, uint64_t* size,
                         IODebugContext* debug) override {
        IOStatus status = target()->GetFileSize(name, options, size, debug);
        // This also spares LOCK, whose lock would be released by closing it.
        if (!status.ok() || *size < rust_.header_bytes) return status;
        bool is_folder = false;
        status = target()->IsDirectory(name, options, &is_folder, debug);
        if (!status.ok() || is_folder) return status;
        std::unique_ptr<FSRandomAccessFile> file;
        std::unique_ptr<Stream> stream;
        status = Open(name, FileOptions(), &file, &stream, debug);
        if (stream) *size -= rust_.header_bytes;
        // Only reading a file with a damaged header is an error.
        return status.IsCorruption() ? IOStatus::OK() : status;
    }

    IOStatus GetChildrenFileAttributes(const std::string& folder, const IOOptions& options,
                                       std::vector<FileAttributes>* result,
                                       IODebugContext* debug) override {
        return FileSystem::GetChildrenFileAttributes(folder, options, result, debug);
    }

    // The remaining ways to write could use a keystream twice. Troupe's options need none of them.
    IOStatus ReopenWritableFile(const std::string& name, const FileOptions& options,
                                std::unique_ptr<FSWritableFile>* file,
                                IODebugContext* debug) override {
        if (!StaysPlain(name)) return Refuse(name);
        return target()->ReopenWritableFile(name, options, file, debug);
    }
    IOStatus ReuseWritableFile(const std::string& name, const std::string&, const FileOptions&,
                               std::unique_ptr<FSWritableFile>*, IODebugContext*) override {
        return Refuse(name);
    }
    IOStatus NewRandomRWFile(const std::string& name, const FileOptions&,
                             std::unique_ptr<FSRandomRWFile>*, IODebugContext*) override {
        return Refuse(name);
    }

  private:
    static IOStatus Refuse(const std::string& name) {
        return IOStatus::NotSupported("an encrypted file cannot be rewritten", name);
    }

    // Opens the file as it is on disk. Sets `stream` if it is encrypted.
    IOStatus Open(const std::string& name, const FileOptions& options,
                  std::unique_ptr<FSRandomAccessFile>* file, std::unique_ptr<Stream>* stream,
                  IODebugContext* debug) {
        IOStatus status = target()->NewRandomAccessFile(name, options, file, debug);
        if (!status.ok()) return status;
        std::string buffer(rust_.header_bytes, 0);
        Slice head;
        status = (*file)->Read(0, buffer.size(), options.io_options, &head, buffer.data(), debug);
        if (!status.ok()) return status;
        void* cipher = nullptr;
        if (!rust_.cipher_of(rust_.keys, head.data(), head.size(), &cipher)) {
            return IOStatus::Corruption(
                "the encryption header is damaged, or names a key of another directory", name);
        }
        if (cipher) *stream = std::make_unique<Stream>(rust_, cipher);
        return status;
    }

    const Callbacks rust_;
};

}  // namespace

extern "C" rocksdb_env_t* troupe_encrypting_env(Callbacks rust) {
    auto files = std::make_shared<EncryptingFileSystem>(rust);
    return new rocksdb_env_t{NewCompositeEnv(files).release(), false};
}
