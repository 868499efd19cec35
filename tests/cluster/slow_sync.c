/* Delays fsync and fdatasync by 1 to 2.5 s, while the file that TEST_SLOW_SYNC names exists. They hang for as long as
 * that file is not empty. For LD_PRELOAD. */

#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int sync_slowly(long call, int descriptor) {
    const char *flag = getenv("TEST_SLOW_SYNC");
    struct timespec now;
    struct stat file;
    while (flag && stat(flag, &file) == 0 && file.st_size > 0) {
        usleep(10000);
    }
    if (flag && access(flag, F_OK) == 0 && clock_gettime(CLOCK_MONOTONIC, &now) == 0) {
        usleep(1000 * (1000 + now.tv_nsec / 1000 % 1500));
    }
    return syscall(call, descriptor);
}

int fsync(int descriptor) { return sync_slowly(SYS_fsync, descriptor); }

int fdatasync(int descriptor) { return sync_slowly(SYS_fdatasync, descriptor); }
