#include "pgquorum/base/release.h"

#include <string.h>

bool release_is_too_old(const char *version)
{
    return version[0] != '\0' && strverscmp(version, PREVIOUS_RELEASE) < 0;
}

bool release_is_upgraded(const char *version)
{
    return strverscmp(version, PREVIOUS_RELEASE) > 0;
}
