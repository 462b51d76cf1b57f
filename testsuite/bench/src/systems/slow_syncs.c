// A library for LD_PRELOAD that makes each sync take DELAY_NS longer. All three systems sync through these two functions.
//
// The thread sleeps, as it would for a slow disk, so the delay costs no CPU time beyond one more wake-up. Unlike a
// delayed block device, the library needs no support from the kernel, but it does not slow down any other I/O.

#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int delayed(long call, int fd) {
    struct timespec left = {0, DELAY_NS};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {
    }
    return syscall(call, fd);
}

int fsync(int fd) { return delayed(SYS_fsync, fd); }

int fdatasync(int fd) { return delayed(SYS_fdatasync, fd); }
