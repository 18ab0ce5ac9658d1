/* The two libraries of src/module/, as the program carries them. */

const unsigned char commit_module_bytes[] = {
#embed "libcommit_module.so"
};
const unsigned long commit_module_bytes_len = sizeof(commit_module_bytes);

const unsigned char wal_filter_bytes[] = {
#embed "libwal_filter.so"
};
const unsigned long wal_filter_bytes_len = sizeof(wal_filter_bytes);
