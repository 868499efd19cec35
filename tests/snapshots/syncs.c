// Appends the path of each file or directory that one process syncs (LD_PRELOAD) to the file $TEST_SYNCS.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int fsync(int descriptor) {
    char link[64], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    FILE *notes = fopen(getenv("TEST_SYNCS"), "a");
    if (readlink(link, path, sizeof path - 1) > 0) fprintf(notes, "%s\n", path);
    fclose(notes);
    return ((int (*)(int))dlsym(RTLD_NEXT, "fsync"))(descriptor);
}
