/* Injects disk faults and sets the source address of outgoing connections. Loaded into a real node
 * with LD_PRELOAD.
 *
 * NEMESIS_CONTROL names a memory-mapped file that the test modifies while the node runs:
 *
 *   byte  0  u32  errno for syncs; 0 = succeed
 *   byte  4  u32  errno for writes; 0 = succeed
 *   byte  8  u32  added sync latency in milliseconds
 *   byte 12  u32  added latency of each pread in microseconds
 *   byte 16  i64  when the first sync failed, in nanoseconds of CLOCK_MONOTONIC; 0 = none did
 *   byte 24  u64  syncs that failed
 *   byte 32  u64  writes that failed
 *   byte 40  u64  syncs that were slow
 *   byte 48  u32  step at which a thread blocks; 0 = none
 *   byte 52  u32  occurrences of that step to skip first
 *   byte 56  u32  1 while blocked
 *   byte 64  three strings of 16 bytes: parts of a thread's name, a path, and the bytes written
 *   byte 112      16 bytes: a part of the paths whose syncs are slow; empty = all
 *   byte 128 u32  1 = compactions block at their next write
 *   byte 132 u32  1 = no thread can start
 *
 * Steps: 1 = the old data is discarded (the `Applying` row is durable), 2 = a file is about to be
 * linked into the engine, 3 = the new data is durable. They are inferred from the install thread's
 * system calls: it logs step 1, links each file, and then removes the files.
 *
 * The other steps are any call that matches all three strings: 4 = half of a write is done,
 * 5 = a write is done, 6 = a file has been linked, 7 = a file is about to be removed.
 *
 * Only files whose path contains NEMESIS_DATA are affected. With all faults disabled, the overhead
 * is one memory read per call. NEMESIS_SOURCE is an address in 127.0.0.0/8. Loopback connections
 * are bound to it so that a proxy can identify the dialling node. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

struct control {
    volatile uint32_t sync_error, write_error, sync_delay_ms, read_delay_us;
    int64_t first_failed_ns;
    uint64_t failed_syncs, failed_writes, slow_syncs;
    volatile uint32_t hold_at, hold_after, is_held, unused;
    char thread[16], path[16], content[16], slow_path[16];
    volatile uint32_t stalls_compactions, refuses_threads;
};

enum step { GIVEN_UP = 1, LINKS, DURABLE, TORN, WRITTEN, LINKED, REMOVES };

static struct control off;
static struct control *control = &off;
static const char *data_folder = "";

__attribute__((constructor)) static void start(void) {
    /* A node must not outlive the test that started it. */
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    const char *folder = getenv("NEMESIS_DATA"), *file = getenv("NEMESIS_CONTROL");
    if (!folder || !file) return;
    data_folder = folder;
    int fd = open(file, O_RDWR | O_CLOEXEC);
    if (fd < 0) return;
    void *mapped = mmap(NULL, sizeof off, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
    if (mapped != MAP_FAILED) control = mapped;
}

#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) real = (__typeof__(name) *)dlsym(RTLD_NEXT, #name)

/* Returns whether the path of `fd` contains `part`. */
static int is_below(int fd, const char *part) {
    char link[64], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) return 0;
    path[length] = 0;
    return strstr(path, part) != NULL;
}

static int is_data(int fd) { return is_below(fd, data_folder); }

static void note_failure(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    int64_t none = 0, ns = (int64_t)now.tv_sec * 1000000000LL + now.tv_nsec;
    __atomic_compare_exchange_n(&control->first_failed_ns, &none, ns, 0, __ATOMIC_SEQ_CST,
                                __ATOMIC_SEQ_CST);
    __atomic_fetch_add(&control->failed_syncs, 1, __ATOMIC_SEQ_CST);
}

/* Sleeps for the sync delay, returning early if the fault is cleared. */
static void wait_for_disk(void) {
    __atomic_fetch_add(&control->slow_syncs, 1, __ATOMIC_SEQ_CST);
    for (uint32_t waited = 0; waited < control->sync_delay_ms; waited += 5) usleep(5000);
}

/* Returns the errno to inject for this sync, or 0. */
static int sync_fault(int fd) {
    if (!(control->sync_error | control->sync_delay_ms) || !is_data(fd)) return 0;
    if (control->sync_delay_ms && is_below(fd, control->slow_path)) wait_for_disk();
    int error = (int)control->sync_error;
    if (error) note_failure();
    return error;
}

static int is_thread(const char *part) {
    char name[17] = "";
    return !prctl(PR_GET_NAME, name) && strstr(name, part);
}

static int write_fault(int fd) {
    while (control->stalls_compactions && is_thread("rocksdb:low") && is_below(fd, ".sst"))
        usleep(5000);
    int error = (int)control->write_error;
    if (!error || !is_data(fd)) return 0;
    __atomic_fetch_add(&control->failed_writes, 1, __ATOMIC_SEQ_CST);
    return error;
}

/* Returns whether a hold is set and this thread's name contains `part`. */
static int may_hold(const char *part) { return control->hold_at && is_thread(part); }

static int installs(void) { return may_hold("-install"); }

#define GIVES_UP "replacing the old data with a snapshot"

/* Whether the current installation has linked a file. */
static volatile int has_linked;

static void reach(enum step step) {
    if (control->hold_at != step) return;
    if (control->hold_after) {
        control->hold_after--;
        return;
    }
    control->is_held = 1;
    while (control->hold_at == step) usleep(1000);
    control->is_held = 0;
}

int linkat(int from_folder, const char *from, int to_folder, const char *to, int flags) {
    REAL(linkat);
    if (installs()) {
        has_linked = 1;
        reach(LINKS);
    }
    return real(from_folder, from, to_folder, to, flags);
}

int unlinkat(int folder, const char *path, int flags) {
    REAL(unlinkat);
    if (installs() && has_linked) {
        has_linked = 0;
        reach(DURABLE);
    }
    return real(folder, path, flags);
}

static int names_target(const char *path) {
    return may_hold(control->thread) && strstr(path, control->path);
}

int link(const char *from, const char *to) {
    REAL(link);
    int result = real(from, to);
    if (!result && names_target(from)) reach(LINKED);
    return result;
}

int unlink(const char *path) {
    REAL(unlink);
    if (names_target(path)) reach(REMOVES);
    return real(path);
}

/* Returns the step that this write reaches, or 0. Shortens `size` to tear the write. */
static uint32_t write_step(int fd, const void *from, size_t *size) {
    uint32_t step = control->hold_at;
    if (step != TORN && step != WRITTEN) return 0;
    if (!may_hold(control->thread) || !is_below(fd, control->path)) return 0;
    if (!memmem(from, *size, control->content, strlen(control->content))) return 0;
    if (step == TORN) *size -= *size / 2;
    return step;
}

static ssize_t after_write(uint32_t step, ssize_t written) {
    if (step) reach(step);
    return written;
}

#define FAIL_OR(fault, call) \
    int error = fault; \
    if (error) { errno = error; return -1; } \
    return call

int fdatasync(int fd) { REAL(fdatasync); FAIL_OR(sync_fault(fd), real(fd)); }
int fsync(int fd) { REAL(fsync); FAIL_OR(sync_fault(fd), real(fd)); }

static void delay_read(int fd) {
    if (control->read_delay_us && is_data(fd)) usleep(control->read_delay_us);
}

ssize_t pread(int fd, void *to, size_t size, off_t at) {
    REAL(pread);
    delay_read(fd);
    return real(fd, to, size, at);
}

ssize_t pread64(int fd, void *to, size_t size, off64_t at) {
    REAL(pread64);
    delay_read(fd);
    return real(fd, to, size, at);
}

ssize_t write(int fd, const void *from, size_t size) {
    REAL(write);
    int error = write_fault(fd);
    if (error) { errno = error; return -1; }
    uint32_t step = write_step(fd, from, &size);
    ssize_t written = after_write(step, real(fd, from, size));
    if (fd == STDERR_FILENO && installs() && memmem(from, size, GIVES_UP, strlen(GIVES_UP)))
        reach(GIVEN_UP);
    return written;
}

ssize_t pwrite(int fd, const void *from, size_t size, off_t at) {
    REAL(pwrite);
    uint32_t step = write_step(fd, from, &size);
    FAIL_OR(write_fault(fd), after_write(step, real(fd, from, size, at)));
}

ssize_t pwrite64(int fd, const void *from, size_t size, off64_t at) {
    REAL(pwrite64);
    uint32_t step = write_step(fd, from, &size);
    FAIL_OR(write_fault(fd), after_write(step, real(fd, from, size, at)));
}

ssize_t writev(int fd, const struct iovec *from, int count) {
    REAL(writev);
    FAIL_OR(write_fault(fd), real(fd, from, count));
}

int fallocate(int fd, int mode, off_t at, off_t size) {
    REAL(fallocate);
    FAIL_OR(write_fault(fd), real(fd, mode, at, size));
}

int fallocate64(int fd, int mode, off64_t at, off64_t size) {
    REAL(fallocate64);
    FAIL_OR(write_fault(fd), real(fd, mode, at, size));
}

int pthread_create(pthread_t *thread, const pthread_attr_t *how, void *(*run)(void *), void *with) {
    REAL(pthread_create);
    return control->refuses_threads ? EAGAIN : real(thread, how, run, with);
}

int connect(int fd, const struct sockaddr *to, socklen_t size) {
    REAL(connect);
    const char *source = getenv("NEMESIS_SOURCE");
    const struct sockaddr_in *v4 = (const struct sockaddr_in *)to;
    if (source && to->sa_family == AF_INET && (ntohl(v4->sin_addr.s_addr) >> 24) == 127) {
        struct sockaddr_in from = {.sin_family = AF_INET};
        inet_pton(AF_INET, source, &from.sin_addr);
        int late_port = 1;
        setsockopt(fd, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &late_port, sizeof late_port);
        /* An already bound socket keeps its address. */
        (void)!bind(fd, (struct sockaddr *)&from, sizeof from);
    }
    return real(fd, to, size);
}
