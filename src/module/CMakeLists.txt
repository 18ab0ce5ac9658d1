# PostgreSQL's programs load these libraries, so they get none of our instrumentation: sanitizers, coverage and recording
# all need a runtime that those programs lack. They are stripped, so no path gets into their bytes.
get_directory_property(warnings COMPILE_OPTIONS)
list(FILTER warnings INCLUDE REGEX "^-W")
add_library(commit_module MODULE alter_system.c early_login.c gate.c guard_slot.c hold_commit.c hold_report.c
            hold_stream.c module.c omit_zeros.c own_segment.c receiver.c resume_stream.c server.c short_message.c
            stop_log.c
            # The linker keeps only the functions that the module calls, and exports none of them.
            ../base/buf.c ../base/lsn.c ../pgdata/formats/conninfo.c ../pgdata/wal/segment.c ../pgdata/wal/wal_end.c)
target_include_directories(commit_module PRIVATE ${libpq_INCLUDE_DIRS})
add_library(wal_filter MODULE rewind/filter.c)

set_target_properties(commit_module wal_filter PROPERTIES
  COMPILE_OPTIONS "${warnings}"
  LINK_OPTIONS "-s;-Wl,-z,relro,-z,now,--build-id=none"
  LINK_LIBRARIES "")
target_compile_options(commit_module PRIVATE -ffunction-sections -fdata-sections)
target_link_options(commit_module PRIVATE -Wl,--gc-sections,--version-script=${CMAKE_CURRENT_SOURCE_DIR}/exports.map)

add_library(embedded_modules STATIC ../pgdata/conf/module_bytes.c)
target_compile_options(embedded_modules PRIVATE --embed-dir=${CMAKE_CURRENT_BINARY_DIR})
set_source_files_properties(../pgdata/conf/module_bytes.c PROPERTIES OBJECT_DEPENDS
  "${CMAKE_CURRENT_BINARY_DIR}/libcommit_module.so;${CMAKE_CURRENT_BINARY_DIR}/libwal_filter.so")
