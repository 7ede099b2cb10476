// Slows the clocks of a program that preloads it. clock.py builds it, and sets
//
//   SLOW_CLOCK="FACTOR MONOTONIC_ORIGIN_NS UNIX_ORIGIN_NS"
//
// All programs with the same value see the same time. Sleeps and the kernel's relative timers still
// take real time, so a program must check its clock when one ends, as Ringlog's reactor does.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <err.h>
#include <inttypes.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { SECOND_NS = 1000000000, ARGUMENT_COUNT = 6, WAIT_S_MAX = 86400 };

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static long (*real_syscall)(long, ...);
static double factor;
static int64_t monotonic_origin_ns, unix_origin_ns;

// An allocator can read the clock before the constructors run, so each entry point calls this.
__attribute__((constructor)) static void configure(void) {
    if (real_syscall) return;
    const char *setting = getenv("SLOW_CLOCK");
    const char *format = "%lf %" SCNd64 " %" SCNd64;
    if (!setting || sscanf(setting, format, &factor, &monotonic_origin_ns, &unix_origin_ns) != 3) {
        errx(2, "SLOW_CLOCK must be FACTOR MONOTONIC_ORIGIN_NS UNIX_ORIGIN_NS");
    }
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    real_syscall = dlsym(RTLD_NEXT, "syscall");
}

static int64_t since_origin_ns(struct timespec monotonic) {
    return (int64_t)monotonic.tv_sec * SECOND_NS + monotonic.tv_nsec - monotonic_origin_ns;
}

static struct timespec timespec_of(int64_t time_ns) {
    return (struct timespec){time_ns / SECOND_NS, time_ns % SECOND_NS};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    configure();
    if (clock != CLOCK_MONOTONIC && clock != CLOCK_REALTIME) return real_clock_gettime(clock, time);
    real_clock_gettime(CLOCK_MONOTONIC, time);
    int64_t origin_ns = clock == CLOCK_MONOTONIC ? monotonic_origin_ns : unix_origin_ns;
    *time = timespec_of(origin_ns + (int64_t)(since_origin_ns(*time) / factor));
    return 0;
}

// Rust's timed waits pass the kernel a deadline on the slow clock, which has long passed on the
// real one. Converts it.
long syscall(long number, ...) {
    configure();
    long arguments[ARGUMENT_COUNT];
    va_list list;
    va_start(list, number);
    for (int index = 0; index < ARGUMENT_COUNT; index++) arguments[index] = va_arg(list, long);
    va_end(list);

    struct timespec real_deadline;
    int operation = (int)arguments[1] & ~FUTEX_PRIVATE_FLAG;
    if (number == SYS_futex && operation == FUTEX_WAIT_BITSET && arguments[3]) {
        const struct timespec *deadline = (const struct timespec *)arguments[3];
        // A more distant deadline could overflow, and no run reaches it.
        if (deadline->tv_sec < monotonic_origin_ns / SECOND_NS + WAIT_S_MAX) {
            int64_t real_ns = since_origin_ns(*deadline) * factor;
            real_deadline = timespec_of(monotonic_origin_ns + real_ns);
            arguments[3] = (long)&real_deadline;
        }
    }
    return real_syscall(
        number, arguments[0], arguments[1], arguments[2], arguments[3], arguments[4], arguments[5]
    );
}
