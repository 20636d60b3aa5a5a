/*
 * A disk that is full while there is a file `full` beside a server's data folder: what would make a file longer fails with
 * ENOSPC. Loaded into the servers with LD_PRELOAD.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <sys/stat.h>
#include <sys/types.h>
#include <unistd.h>

/* Whether nothing can be written up to there. Servers run in their data folder. */
static bool no_room(int fd, off_t end)
{
    struct stat about;

    if (fd <= STDERR_FILENO || fstat(fd, &about) != 0 || !S_ISREG(about.st_mode))
        return false;
    return end > about.st_size && access("../full", F_OK) == 0;
}

ssize_t write(int fd, const void *bytes, size_t count)
{
    static ssize_t (*next)(int, const void *, size_t);
    off_t at = lseek(fd, 0, SEEK_CUR);

    if (!next)
        next = dlsym(RTLD_NEXT, "write");
    if (at >= 0 && no_room(fd, at + (off_t)count)) {
        errno = ENOSPC;
        return -1;
    }
    return next(fd, bytes, count);
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off_t offset)
{
    static ssize_t (*next)(int, const void *, size_t, off_t);

    if (!next)
        next = dlsym(RTLD_NEXT, "pwrite64");
    if (no_room(fd, offset + (off_t)count)) {
        errno = ENOSPC;
        return -1;
    }
    return next(fd, bytes, count, offset);
}

ssize_t pwrite(int fd, const void *bytes, size_t count, off_t offset)
{
    return pwrite64(fd, bytes, count, offset);
}
