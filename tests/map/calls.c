/* Linked into every program of `scripts/build record`, whose functions call the hook below. It sets one byte for each
 * function in a shared file, so a process that is killed loses nothing. scripts/runner/record.py reads the files. */

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

/* The lab cleans the environment and changes the user, so it mounts each test's directory here. */
#define LAB_DIRECTORY "/tmp/pgquorum-calls"

enum {
    SLOT_BYTES = 16, /* of code; no function that calls the hooks is shorter */
    HEAD_BYTES = 1024
}; /* of the program; they include its build ID */

extern const unsigned char program_start[] __asm__("__executable_start"), code_end[] __asm__("etext");
void on_enter(void *function, void *caller) __asm__("__cyg_profile_func_enter");
void on_leave(void *function, void *caller) __asm__("__cyg_profile_func_exit");

static unsigned char *called;

void on_enter(void *function, void *caller)
{
    (void)caller;
    if (called != NULL)
        called[((uintptr_t)function - (uintptr_t)program_start) / SLOT_BYTES] = 1;
}

void on_leave(void *function, void *caller)
{
    (void)function;
    (void)caller;
}

/* The same for every copy of this program, whatever its name. */
static uint64_t program_id(void)
{
    uint64_t id = 0;

    for (size_t i = 0; i < HEAD_BYTES; i++)
        id = id * 131 + program_start[i];
    return id;
}

/* Without the directory, nothing is recorded. */
__attribute__((constructor)) static void map_file(void)
{
    const char *directory = getenv("PGQUORUM_CALLS");
    size_t size = ((uintptr_t)code_end - (uintptr_t)program_start) / SLOT_BYTES + 1;
    char path[PATH_MAX];
    int saved = errno, fd;

    snprintf(path, sizeof(path), "%s/%" PRIu64, directory != NULL ? directory : LAB_DIRECTORY, program_id());
    fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0666);
    if (fd >= 0) {
        void *memory = MAP_FAILED;

        fchmod(fd, 0666); /* the next process may be another user's */
        if (ftruncate(fd, (off_t)size) == 0)
            memory = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
        if (memory != MAP_FAILED)
            called = memory;
        close(fd);
    }
    errno = saved;
}
