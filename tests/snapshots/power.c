/* Records what a process has synced, so that a test can drop the rest. For LD_PRELOAD.
 *
 * The folder $TEST_DISK gets a link to each synced file, named by its inode, and lines in `synced`: "file INODE SIZE" and
 * "directory NAME:INODE..." for $TEST_DIRECTORY.
 * While it has a file `slow`, syncs hang; with `failing`, they fail. With `no-CALL`, where CALL
 * is fsync or fdatasync, or with `no-directory`, these syncs have no effect. */

#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

static int has(const char *name) {
    char path[4096];
    snprintf(path, sizeof path, "%s/%s", getenv("TEST_DISK"), name);
    return access(path, F_OK) == 0;
}

static void keep(int directory, const char *path, unsigned long inode) {
    char link[4096];
    snprintf(link, sizeof link, "%s/%lu", getenv("TEST_DISK"), inode);
    linkat(directory, path, AT_FDCWD, link, AT_SYMLINK_FOLLOW);
}

static int record(int descriptor, const char *off) {
    char own[64], path[4096], line[8192];
    struct stat about, wanted;
    int length;
    snprintf(own, sizeof own, "/proc/self/fd/%d", descriptor);
    if (fstat(descriptor, &about) != 0) return -1;
    if (S_ISDIR(about.st_mode)) {
        if (stat(getenv("TEST_DIRECTORY"), &wanted) != 0 || wanted.st_ino != about.st_ino) return 0;
        DIR *directory = opendir(own);
        length = sprintf(line, "directory");
        for (struct dirent *entry; (entry = readdir(directory)) && length < 4096;) {
            if (entry->d_type != DT_REG) continue;
            keep(descriptor, entry->d_name, entry->d_ino);
            length += sprintf(line + length, " %s:%lu", entry->d_name, entry->d_ino);
        }
        closedir(directory);
        off = "no-directory";
    } else {
        keep(AT_FDCWD, own, about.st_ino);
        length = sprintf(line, "file %lu %ld", about.st_ino, about.st_size);
    }
    /* A sync takes time, in which the power may fail. */
    do usleep(300); while (has("slow"));
    if (has("failing")) return errno = EIO, -1;
    if (has(off)) return 0;
    line[length++] = '\n';
    snprintf(path, sizeof path, "%s/synced", getenv("TEST_DISK"));
    int notes = open(path, O_WRONLY | O_APPEND | O_CREAT, 0600);
    length = write(notes, line, length);
    return close(notes);
}

int fsync(int descriptor) { return record(descriptor, "no-fsync"); }

int fdatasync(int descriptor) { return record(descriptor, "no-fdatasync"); }
