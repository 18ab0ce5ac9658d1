#include "slot_marker.h"

#include "pgquorum/base/file_head.h"
#include "pgquorum/base/kept_files.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>

uint64_t slot_marker_generation(const char *slot_dir)
{
    char path[PATH_MAX], text[24];

    snprintf(path, sizeof(path), "%s/" SLOT_NOTE_FILE, slot_dir);
    return file_head(path, text, sizeof(text)) ? strtoull(text, NULL, 10) : 0;
}
