// usage: slow_syncs MIN_MS MAX_MS PROGRAM [ARGUMENT...]
//
// Runs a program whose syncs wait for a random time instead of reaching the disk. The next sync after a file `stall-PID`
// appears in the working directory takes 2 s. This uses seccomp (Linux 5.19), because LD_PRELOAD misses a static binary,
// and strace injects only fixed delays.

#include <err.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { STALL_MS = 2000, CONCURRENT_SYNCS = 8 };

static int listener;
static int min_ms;
static int max_ms;
static char stall_file[32];

static void *answer_syncs(void *unused) {
    for (;;) {
        struct seccomp_notif request = {0};
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &request) != 0) continue;

        int delay_ms = unlink(stall_file) == 0 ? STALL_MS : min_ms + random() % (max_ms - min_ms + 1);
        usleep(1000 * delay_ms);

        struct seccomp_notif_resp success = {.id = request.id};
        ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &success);
    }
    return unused;
}

static void intercept_syncs(void) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    // Without the second flag, each of PostgreSQL's signals would restart the wait.
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;

    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (listener < 0) err(1, "cannot intercept syncs, which needs Linux 5.19");
}

int main(int count, char **args) {
    if (count < 4) errx(2, "usage: slow_syncs MIN_MS MAX_MS PROGRAM [ARGUMENT...]");
    pid_t program = getpid();
    min_ms = atoi(args[1]);
    max_ms = atoi(args[2]);
    snprintf(stall_file, sizeof stall_file, "stall-%d", program);
    srandom(program);
    intercept_syncs();

    // The program keeps this process id, so that the caller can signal it.
    pid_t child = fork();
    if (child < 0) err(1, "cannot fork");
    if (child > 0) {
        execv(args[3], args + 3);
        err(1, "cannot run %s", args[3]);
    }

    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != program) return 0;

    pthread_t thread;
    for (int started = 1; started < CONCURRENT_SYNCS; started++) pthread_create(&thread, NULL, answer_syncs, NULL);
    answer_syncs(NULL);
}
