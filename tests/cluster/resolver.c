// Takes the place of the system's resolver in one process (LD_PRELOAD), so that no query leaves it.
// The file $TEST_NAMES/NAME has a delay in milliseconds and an IP address. Other names fail.
// Each answer is noted by creating $TEST_NAMES/NAME.PID.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    char path[4096], ip[64];
    unsigned delay_ms;
    snprintf(path, sizeof path, "%s/%s", getenv("TEST_NAMES"), name);
    FILE *file = fopen(path, "r");
    if (!file) return EAI_AGAIN;
    int fields = fscanf(file, "%u %63s", &delay_ms, ip);
    fclose(file);
    if (fields != 2) return EAI_FAIL;
    usleep(delay_ms * 1000);
    snprintf(path, sizeof path, "%s/%s.%d", getenv("TEST_NAMES"), name, getpid());
    if ((file = fopen(path, "w"))) fclose(file);
    struct addrinfo numeric = {.ai_flags = AI_NUMERICHOST, .ai_socktype = hints ? hints->ai_socktype : 0};
    __typeof__(getaddrinfo) *next = dlsym(RTLD_NEXT, "getaddrinfo");
    return next(ip, service, &numeric, found);
}
