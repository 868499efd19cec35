/* Lets the reads and writes of the disk tier's files go wrong. For LD_PRELOAD.
 *
 * The file that TEST_BAD_DISK names has the fault: a word, and a part of the paths that it concerns. Without that file,
 * the disk is good. */

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

/* With the fault `gather`, no read ends until so many have begun. */
#define GATHERED 8

static int has_fault(int descriptor, const char *wanted) {
    char link[32], path[4096] = {0}, fault[32], part[64];
    const char *name = getenv("TEST_BAD_DISK");
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    FILE *file = name && readlink(link, path, sizeof path - 1) > 0 && strstr(path, ".cold") ? fopen(name, "r") : NULL;
    if (!file) {
        return 0;
    }
    int words = fscanf(file, "%31s %63s", fault, part);
    fclose(file);
    return words == 2 && !strcmp(fault, wanted) && strstr(path, part);
}

static void delay(int descriptor) {
    if (has_fault(descriptor, "slow")) {
        usleep(30000);
    }
    while (has_fault(descriptor, "hang")) {
        usleep(5000);
    }
}

/* With the fault `large-blocks`, direct I/O needs blocks of 16 KB. */
static int is_misaligned(int descriptor, size_t size, off64_t offset) {
    if (has_fault(descriptor, "large-blocks") && fcntl(descriptor, F_GETFL) & O_DIRECT && (size | offset) % 16384) {
        errno = EINVAL;
        return 1;
    }
    return 0;
}

ssize_t pread64(int descriptor, void *buffer, size_t size, off64_t offset) {
    static atomic_int begun;
    delay(descriptor);
    for (begun += has_fault(descriptor, "gather"); has_fault(descriptor, "gather") && begun % GATHERED;) {
        usleep(1000);
    }
    if (is_misaligned(descriptor, size, offset)) {
        return -1;
    }
    if (has_fault(descriptor, "unreadable")) {
        errno = EIO;
        return -1;
    }
    ssize_t read = syscall(SYS_pread64, descriptor, buffer, size, offset);
    for (ssize_t at = has_fault(descriptor, "flip") ? offset / 4096 % 997 : read; at < read; at += 997) {
        ((char *)buffer)[at] ^= 16;
    }
    return read;
}

ssize_t pwrite64(int descriptor, const void *buffer, size_t size, off64_t offset) {
    delay(descriptor);
    if (is_misaligned(descriptor, size, offset)) {
        return -1;
    }
    if (has_fault(descriptor, "full") || has_fault(descriptor, "unwritable")) {
        errno = has_fault(descriptor, "full") ? ENOSPC : EIO;
        return -1;
    }
    /* The disk confirms the write, and loses its content. */
    if (has_fault(descriptor, "forget")) {
        return ftruncate(descriptor, offset + size) ? -1 : (ssize_t)size;
    }
    return syscall(SYS_pwrite64, descriptor, buffer, size, offset);
}
