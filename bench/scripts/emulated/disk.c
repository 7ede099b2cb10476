// Serves a disk image from memory through FUSE, with a latency and limits on bytes and operations.
// disk.py builds and starts it:
//
//   emulated_disk FUSE_FD SHARED_FD SIZE RESIDENT_SIZE KEEPS_VALUES
//
// It prints a line when it is ready, and ends when the image is unmounted or its input is closed.

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <poll.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum {
    BLOCK_SIZE = 4096,
    OPERATION_SIZE_MAX = 256 << 10,
    TRANSFER_SIZE_MAX = 1 << 20,
    // The kernel sends at most this many asynchronous requests at a time.
    BACKGROUND_COUNT_MAX = 4096,
    PENDING_COUNT_MAX = 2 * BACKGROUND_COUNT_MAX,
    SECOND_NS = 1000000000,
    // This many capital letters in a row identify a value of `bench produce`.
    LETTER_COUNT = 64,
};

// The layout must match Limits and Counts in disk.py.
struct shared {
    // The parent may change these at any time. A rate of 0 is unlimited.
    int64_t bytes_per_second, operations_per_second, latency_ns, burst_ns, flush_ns;
    int64_t seek_ns, flush_stalls;
    // Totals of completed requests. Operations include reads.
    int64_t write_count, written_size, operation_count, flush_count, discarded_read_count;
};

struct pending {
    int64_t due_ns;
    uint64_t unique, position;
    uint32_t opcode, size;
};

struct queue {
    uint64_t head, tail;
    struct pending entries[PENDING_COUNT_MAX];
};

static int fuse;
static volatile struct shared *shared;
static struct queue transfers, flushes;

// A block gets the next free slot when it is first written, so only written blocks need memory.
// Slot 0 stays zero, and stands for all unwritten blocks.
static uint64_t image_size;
static uint32_t *slot_of_block;
static char *slots;
static uint32_t slot_count = 1;
// Without `keeps_values`, a block of record values gets no slot, and reads as zeros.
static bool keeps_values;
static bool *is_discarded;

// When each limit has served all transfers so far.
static int64_t operations_free_ns, bytes_free_ns;

static int64_t max(int64_t a, int64_t b) { return a > b ? a : b; }
static int64_t min(int64_t a, int64_t b) { return a < b ? a : b; }

static int64_t now_ns(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (int64_t)time.tv_sec * SECOND_NS + time.tv_nsec;
}

// Closes the connection first. If this is the last process of its mount namespace, exiting
// unmounts the disk's file system, which would otherwise wait for this process forever.
[[noreturn]] static void stop(int status) {
    close(fuse);
    exit(status);
}

[[noreturn]] static void fail(const char *action) {
    warn("cannot %s", action);
    stop(1);
}

static void *map(size_t size, int flags, int file) {
    void *memory = mmap(nullptr, size, PROT_READ | PROT_WRITE, flags, file, 0);
    if (memory == MAP_FAILED) fail("map memory");
    return memory;
}

static bool holds_value(const char *bytes, uint32_t size) {
    for (uint32_t start = 0; start + LETTER_COUNT <= size; start += LETTER_COUNT) {
        uint32_t end = start;
        while (end < start + LETTER_COUNT && bytes[end] >= 'A' && bytes[end] <= 'Z') end++;
        if (end == start + LETTER_COUNT) return true;
    }
    return false;
}

static char *stored_at(uint64_t position) {
    size_t slot = slot_of_block[position / BLOCK_SIZE];
    return slots + slot * BLOCK_SIZE + position % BLOCK_SIZE;
}

static void write_in_block(const char *bytes, uint64_t position, uint32_t size) {
    uint64_t block = position / BLOCK_SIZE;
    if (!keeps_values && size == BLOCK_SIZE) is_discarded[block] = false;
    if (slot_of_block[block] == 0) {
        if (!keeps_values && holds_value(bytes, size)) {
            is_discarded[block] = true;
            return;
        }
        if (!keeps_values && memcmp(bytes, slots, size) == 0) return;
        slot_of_block[block] = slot_count++;
    }
    memcpy(stored_at(position), bytes, size);
}

static void read_in_block(char *bytes, uint64_t position, uint32_t size) {
    if (!keeps_values && is_discarded[position / BLOCK_SIZE]) shared->discarded_read_count++;
    memcpy(bytes, stored_at(position), size);
}

static void copy(char *buffer, uint64_t position, uint32_t size, bool is_write) {
    while (size > 0) {
        uint32_t length = min(size, BLOCK_SIZE - position % BLOCK_SIZE);
        if (is_write) {
            write_in_block(buffer, position, length);
        } else {
            read_in_block(buffer, position, length);
        }
        buffer += length;
        position += length;
        size -= length;
    }
}

static void respond(uint64_t unique, int error, void *body, size_t size) {
    struct fuse_out_header header = {sizeof header + size, -error, unique};
    struct iovec parts[] = {{&header, sizeof header}, {body, size}};
    // ENOENT means that the kernel has abandoned the request.
    if (writev(fuse, parts, 2) < 0 && errno != ENOENT && errno != ENODEV) fail("respond");
}

static int64_t operations_of(uint32_t size) {
    return (size + OPERATION_SIZE_MAX - 1) / OPERATION_SIZE_MAX;
}

// Charges a transfer to both limits, and returns when it completes. It waits for the operations
// before it, and for all bytes including its own. An idle limit saves up to `burst_ns` of credit.
// A transfer that does not continue the previous one also takes a seek from the bandwidth.
static int64_t schedule(uint64_t position, uint32_t size) {
    static uint64_t head_position;
    int64_t operations_per_second = shared->operations_per_second;
    int64_t bytes_per_second = shared->bytes_per_second;
    int64_t admitted_ns = now_ns();
    int64_t credit_from_ns = admitted_ns - shared->burst_ns;
    if (operations_per_second > 0) {
        operations_free_ns = max(operations_free_ns, credit_from_ns);
        admitted_ns = max(admitted_ns, operations_free_ns);
        operations_free_ns += operations_of(size) * SECOND_NS / operations_per_second;
    }
    if (bytes_per_second > 0) {
        bytes_free_ns = max(bytes_free_ns, credit_from_ns);
        bytes_free_ns += (int64_t)size * SECOND_NS / bytes_per_second;
        if (position != head_position) bytes_free_ns += shared->seek_ns;
        admitted_ns = max(admitted_ns, bytes_free_ns);
    }
    head_position = position + size;
    return admitted_ns + shared->latency_ns;
}

// Returns when a flush completes.
static int64_t schedule_flush(void) {
    if (!shared->flush_stalls) return now_ns() + shared->flush_ns;
    bytes_free_ns = max(bytes_free_ns, now_ns()) + shared->flush_ns;
    return bytes_free_ns;
}

static void push(struct queue *queue, struct pending request) {
    if (queue->tail - queue->head == PENDING_COUNT_MAX) {
        errno = ENOBUFS;
        fail("queue a request");
    }
    queue->entries[queue->tail++ % PENDING_COUNT_MAX] = request;
}

static void complete(const struct pending *request) {
    static char buffer[TRANSFER_SIZE_MAX];
    shared->operation_count += operations_of(request->size);
    if (request->opcode == FUSE_READ) {
        copy(buffer, request->position, request->size, false);
        respond(request->unique, 0, buffer, request->size);
    } else if (request->opcode == FUSE_WRITE) {
        shared->write_count++;
        shared->written_size += request->size;
        struct fuse_write_out written = {.size = request->size};
        respond(request->unique, 0, &written, sizeof written);
    } else {
        shared->flush_count++;
        respond(request->unique, 0, nullptr, 0);
    }
}

// Completes the due requests in order, and returns when the next is due.
static int64_t complete_due(struct queue *queue) {
    for (; queue->head < queue->tail; queue->head++) {
        const struct pending *request = &queue->entries[queue->head % PENDING_COUNT_MAX];
        if (request->due_ns > now_ns()) return request->due_ns;
        complete(request);
    }
    return INT64_MAX;
}

static void accept_transfer(const struct fuse_in_header *header) {
    // fuse_read_in has the position and size at the same offsets.
    struct fuse_write_in *transfer = (struct fuse_write_in *)(header + 1);
    if (transfer->size > TRANSFER_SIZE_MAX || transfer->offset + transfer->size > image_size) {
        respond(header->unique, EIO, nullptr, 0);
        return;
    }
    push(&transfers, (struct pending){
        .due_ns = schedule(transfer->offset, transfer->size), .unique = header->unique,
        .position = transfer->offset, .opcode = header->opcode, .size = transfer->size,
    });
    if (header->opcode == FUSE_WRITE) {
        copy((char *)(transfer + 1), transfer->offset, transfer->size, true);
    }
}

static void accept_request(const struct fuse_in_header *header) {
    uint64_t unique = header->unique;
    switch (header->opcode) {
    case FUSE_READ:
    case FUSE_WRITE:
        accept_transfer(header);
        break;
    case FUSE_FSYNC:
        push(&flushes, (struct pending){
            .due_ns = schedule_flush(), .unique = unique, .opcode = FUSE_FSYNC,
        });
        break;
    case FUSE_INIT: {
        struct fuse_init_out init = {
            .major = 7, .minor = 31,
            .flags = FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_BIG_WRITES | FUSE_MAX_PAGES,
            .max_background = BACKGROUND_COUNT_MAX, .congestion_threshold = BACKGROUND_COUNT_MAX,
            .max_write = TRANSFER_SIZE_MAX, .max_pages = TRANSFER_SIZE_MAX / getpagesize(),
        };
        respond(unique, 0, &init, sizeof init);
        break;
    }
    case FUSE_GETATTR: {
        struct fuse_attr_out file = {.attr_valid = 86400, .attr = {
            .ino = 1, .size = image_size, .blocks = image_size / 512, .mode = S_IFREG | 0600,
            .nlink = 1,
        }};
        respond(unique, 0, &file, sizeof file);
        break;
    }
    case FUSE_OPEN:
        respond(unique, 0, &(struct fuse_open_out){0}, sizeof(struct fuse_open_out));
        break;
    case FUSE_STATFS:
        respond(unique, 0, &(struct fuse_statfs_out){0}, sizeof(struct fuse_statfs_out));
        break;
    case FUSE_RELEASE:
        respond(unique, 0, nullptr, 0);
        break;
    case FUSE_FORGET:
    case FUSE_BATCH_FORGET:
    case FUSE_INTERRUPT:
        break;
    default:
        respond(unique, ENOSYS, nullptr, 0);
    }
}

[[noreturn]] static void serve(void) {
    static _Alignas(8) char request[TRANSFER_SIZE_MAX + FUSE_MIN_READ_BUFFER];
    for (;;) {
        int64_t due_ns = min(complete_due(&transfers), complete_due(&flushes));
        int64_t wait_ns = max(due_ns - now_ns(), 0);
        struct timespec wait = {wait_ns / SECOND_NS, wait_ns % SECOND_NS};
        struct pollfd files[] = {{fuse, POLLIN, 0}, {STDIN_FILENO, POLLIN, 0}};
        if (ppoll(files, 2, due_ns == INT64_MAX ? nullptr : &wait, nullptr) <= 0) continue;
        if (files[1].revents) stop(0);
        if (read(fuse, request, sizeof request) > 0) {
            accept_request((struct fuse_in_header *)request);
        } else if (errno == ENODEV) {
            stop(0);
        } else if (errno != EAGAIN && errno != EINTR && errno != ENOENT) {
            fail("read a request");
        }
    }
}

int main(int count, char **arguments) {
    if (count != 6) {
        errx(2, "usage: emulated_disk FUSE_FD SHARED_FD SIZE RESIDENT_SIZE KEEPS_VALUES");
    }
    fuse = atoi(arguments[1]);
    if (fcntl(fuse, F_SETFL, O_NONBLOCK) < 0) fail("configure the connection");
    shared = map(sizeof *shared, MAP_SHARED, atoi(arguments[2]));
    image_size = atoll(arguments[3]);
    keeps_values = atoi(arguments[5]);

    size_t block_count = image_size / BLOCK_SIZE + 2;
    int sparse = MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE;
    slot_of_block = map(block_count * sizeof *slot_of_block, sparse, -1);
    is_discarded = map(block_count * sizeof *is_discarded, sparse, -1);
    slots = map(block_count * BLOCK_SIZE, sparse, -1);
    madvise(slots, block_count * BLOCK_SIZE, MADV_HUGEPAGE);
    // Page faults would take the CPU from the programs that are measured.
    int64_t resident_size = min(atoll(arguments[4]), image_size);
    for (int64_t position = 0; position < resident_size; position += BLOCK_SIZE) {
        ((volatile char *)slots)[position] = 0;
    }

    // A device waits for no CPU.
    struct sched_param priority = {.sched_priority = 1};
    if (sched_setscheduler(0, SCHED_FIFO, &priority) < 0) fail("get real-time priority");
    puts("ready");
    fflush(stdout);
    serve();
}
