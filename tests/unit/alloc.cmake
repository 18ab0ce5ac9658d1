# Allocations fail on purpose in everything that is linked statically, but not in the fake disk.
add_library(fake_fs_safe OBJECT fake_fs.c)
target_compile_definitions(fake_fs_safe PRIVATE malloc=__real_malloc calloc=__real_calloc realloc=__real_realloc)
unit_test(test_alloc raftdcs fake_fs_safe)
target_link_options(test_alloc PRIVATE -Wl,--wrap=malloc,--wrap=calloc,--wrap=realloc)

unit_test(test_judge raftdcs)
unit_test(test_dispute raftdcs)
