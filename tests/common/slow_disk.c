// A library for LD_PRELOAD that delays each `pread` from a file of rows, ours or PostgreSQL's. Logs are left alone:
// what was just written comes from the system's cache on any disk.
//
// The variable SLOW_DISK names a file with a `struct disk`, through which slow_disk.rs sets the delay and reads the
// counts.
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

struct disk {
    _Atomic uint64_t delay_us;
    // The delayed reads of all threads, and those of main threads among them.
    _Atomic uint64_t reads;
    _Atomic uint64_t main_thread_reads;
    // The most that one process has had under way.
    _Atomic uint64_t most_at_once;
};

static struct disk *disk;
static _Atomic uint64_t under_way;

__attribute__((constructor)) static void map_disk(void) {
    const char *path = getenv("SLOW_DISK");
    int file = path == NULL ? -1 : open(path, O_RDWR | O_CLOEXEC);
    disk = mmap(NULL, sizeof *disk, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (disk == MAP_FAILED) {
        perror("SLOW_DISK");
        abort();
    }
    close(file);
}

static bool holds_rows(int file) {
    char link[32];
    char path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) {
        return false;
    }
    path[length] = 0;
    return strstr(path, "/tables/") != NULL || strstr(path, "/base/") != NULL;
}

static void wait_for_disk(uint64_t delay_us) {
    disk->reads++;
    if (gettid() == getpid()) {
        disk->main_thread_reads++;
    }
    uint64_t at_once = ++under_way;
    uint64_t most = disk->most_at_once;
    while (at_once > most && !atomic_compare_exchange_weak(&disk->most_at_once, &most, at_once)) {
    }
    struct timespec left = {.tv_sec = (time_t)(delay_us / 1000000), .tv_nsec = (long)(delay_us % 1000000 * 1000)};
    // A signal does not shorten the read of a real disk.
    while (nanosleep(&left, &left) != 0) {
    }
    under_way--;
}

ssize_t pread64(int file, void *buffer, size_t count, off64_t offset) {
    uint64_t delay_us = disk == NULL ? 0 : disk->delay_us;
    if (delay_us > 0 && holds_rows(file)) {
        wait_for_disk(delay_us);
    }
    return syscall(SYS_pread64, file, buffer, count, offset);
}

ssize_t pread(int file, void *buffer, size_t count, off_t offset) {
    return pread64(file, buffer, count, offset);
}
