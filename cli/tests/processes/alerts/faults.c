// Gives a node a faulty clock and disk, through LD_PRELOAD.
//
// CLOCK_OFFSET_MS is added to the wall clock. These files in the directory FAULTS turn faults on:
//   nearly_full      a tenth of the disk is free
//   full             half of the node's reserve is free
//   slow_syncs       a sync takes 300 ms
//   slow_compaction  compactions cannot write
// Without them, the disk is half empty and syncs at once, whatever the machine's own disk does.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int has(const char *fault) {
    char path[4096];
    snprintf(path, sizeof path, "%s/%s", getenv("FAULTS"), fault);
    return access(path, F_OK) == 0;
}

static int (*real_clock)(clockid_t, struct timespec *);
static long long offset_ns;

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!real_clock) {
        offset_ns = atoll(getenv("CLOCK_OFFSET_MS")) * 1000000;
        real_clock = dlsym(RTLD_NEXT, "clock_gettime");
    }
    int result = real_clock(clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) {
        long long ns = time->tv_sec * 1000000000LL + time->tv_nsec + offset_ns;
        *time = (struct timespec){ns / 1000000000, ns % 1000000000};
    }
    return result;
}

int statvfs(const char *path, struct statvfs *disk) {
    if (access(path, F_OK)) return -1;
    int free_mib = has("full") ? 512 : has("nearly_full") ? 10000 : 50000;
    *disk = (struct statvfs){.f_bsize = 1 << 20, .f_frsize = 1 << 20, .f_blocks = 100000,
                             .f_bfree = free_mib, .f_bavail = free_mib};
    return 0;
}

int fsync(int file) {
    return has("slow_syncs") ? usleep(300000) : 0;
}

int fdatasync(int file) {
    return fsync(file);
}

ssize_t write(int file, const void *bytes, size_t count) {
    char thread[16] = "";
    prctl(PR_GET_NAME, thread);
    while (strcmp(thread, "compaction") == 0 && has("slow_compaction")) usleep(100000);
    return syscall(SYS_write, file, bytes, count);
}
