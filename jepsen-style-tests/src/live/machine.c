/* Loaded into a process, it gives it a wall clock and a disk of its own. See jepsen-style-tests/src/live/machine.rs. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum disk { WELL, SHORT, FULL, STALLED };
/* What is free of a disk that is nearly full: half of a node's reserve. */
#define SHORT_BYTES (512 << 20)

struct dials { int64_t since_us, offset_us, drift_ppm, disk; };
static const struct dials untouched;
static const volatile struct dials *dials = &untouched;

__attribute__((constructor)) static void find_dials(void) {
    const char *path = getenv("MACHINE_DIALS");
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *mapped = fd < 0 ? MAP_FAILED : mmap(0, sizeof(struct dials), PROT_READ, MAP_SHARED, fd, 0);
    /* A run whose faults do nothing would prove nothing. */
    if (mapped == MAP_FAILED) abort();
    dials = mapped;
    close(fd);
}

#define REAL(name) static __typeof__(name) *real; if (!real) real = dlsym(RTLD_NEXT, #name)

int clock_gettime(clockid_t clock, struct timespec *time) {
    REAL(clock_gettime);
    int failed = real(clock, time);
    if (failed || clock != CLOCK_REALTIME) return failed;
    int64_t us = time->tv_sec * 1000000 + time->tv_nsec / 1000, drift_ppm = dials->drift_ppm;
    us += dials->offset_us + (drift_ppm ? (us - dials->since_us) * drift_ppm / 1000000 : 0);
    *time = (struct timespec){ us / 1000000, us % 1000000 * 1000 };
    return 0;
}

/* Waits while the disk stalls. True if it has no room for what `grows` a file. What the process says of itself goes elsewhere. */
static int is_refused(int fd, int grows) {
    struct stat file;
    if (dials->disk == WELL || fd <= STDERR_FILENO || fstat(fd, &file) || !S_ISREG(file.st_mode)) return 0;
    while (dials->disk == STALLED) usleep(5000);
    if (!grows || dials->disk != FULL) return 0;
    errno = ENOSPC;
    return 1;
}

ssize_t write(int fd, const void *from, size_t bytes) { REAL(write); return is_refused(fd, 1) ? -1 : real(fd, from, bytes); }
ssize_t writev(int fd, const struct iovec *parts, int count) { REAL(writev); return is_refused(fd, 1) ? -1 : real(fd, parts, count); }
ssize_t pwrite(int fd, const void *from, size_t bytes, off_t at) { REAL(pwrite); return is_refused(fd, 1) ? -1 : real(fd, from, bytes, at); }
int fallocate(int fd, int mode, off_t at, off_t bytes) { REAL(fallocate); return is_refused(fd, 1) ? -1 : real(fd, mode, at, bytes); }
int fsync(int fd) { REAL(fsync); return is_refused(fd, 0) ? -1 : real(fd); }
int fdatasync(int fd) { REAL(fdatasync); return is_refused(fd, 0) ? -1 : real(fd); }

int statvfs(const char *path, struct statvfs *disk) {
    REAL(statvfs);
    int failed = real(path, disk);
    if (!failed && dials->disk == SHORT) disk->f_bavail = disk->f_bfree = SHORT_BYTES / disk->f_frsize;
    return failed;
}
