# Everything from the distribution's packages, linked statically where the package has an archive, so
# that the binary needs libc, libpq and OpenSSL only.
find_package(PkgConfig REQUIRED)

function(static_library name header)
  find_path(${name}_INCLUDE ${header} REQUIRED)
  find_library(${name}_ARCHIVE NAMES ${ARGN} REQUIRED)
  add_library(dep_${name} INTERFACE)
  target_include_directories(dep_${name} SYSTEM INTERFACE ${${name}_INCLUDE})
  target_link_libraries(dep_${name} INTERFACE ${${name}_ARCHIVE})
endfunction()

static_library(uv uv.h libuv_a.a libuv.a)
target_link_libraries(dep_uv INTERFACE dl pthread rt)
static_library(yaml yaml.h libyaml.a)
static_library(jansson jansson.h libjansson.a)
static_library(lz4 lz4.h liblz4.a)
static_library(zstd zstd.h libzstd.a)

# Debian 12 has no archive of libmnl, and too old a libraft and llhttp: scripts/install-dependencies puts Debian 13's here.
set(from_debian_13 libmnl libraft libllhttp)
list(TRANSFORM from_debian_13 PREPEND /usr/local/lib/pgquorum/)
list(APPEND CMAKE_LIBRARY_PATH ${from_debian_13})
list(APPEND CMAKE_INCLUDE_PATH ${from_debian_13})
unset(llhttp_INCLUDE CACHE) # a build directory may remember the header of Debian 12, which does not fit the archive
static_library(llhttp llhttp.h libllhttp.a)
if(NOT mnl_ARCHIVE MATCHES "\\.a$")
  unset(mnl_ARCHIVE CACHE)
endif()
static_library(mnl libmnl/libmnl.h libmnl.a libmnl.so)

# libraft: exactly 0.22.1. Older ones have known safety bugs, later ones change who frees memory.
find_path(raft_INCLUDE raft.h)
find_library(raft_ARCHIVE NAMES libraft.a)
if(NOT raft_INCLUDE OR NOT raft_ARCHIVE)
  message(FATAL_ERROR "libraft is missing. Run scripts/install-dependencies.")
endif()
file(STRINGS ${raft_INCLUDE}/raft.h raft_version REGEX "define RAFT_VERSION_(MAJOR|MINOR|RELEASE) ")
string(REGEX REPLACE "[^0-9;]" "" raft_version "${raft_version}")
string(REPLACE ";" "." raft_version "${raft_version}")
if(NOT raft_version STREQUAL "0.22.1")
  unset(raft_INCLUDE CACHE) # the next run looks again, since the right one may be in another place
  unset(raft_ARCHIVE CACHE)
  message(FATAL_ERROR "libraft ${raft_version} found, exactly 0.22.1 is needed: older ones have safety "
          "bugs that lose committed entries, newer ones change the ownership of memory. Run "
          "scripts/install-dependencies.")
endif()
add_library(dep_raft INTERFACE)
if(PGQUORUM_RAFT_SOURCE)
  include(cmake/raft_source.cmake)
  target_link_libraries(dep_raft INTERFACE raft_source)
else()
  target_include_directories(dep_raft SYSTEM INTERFACE ${raft_INCLUDE})
  target_link_libraries(dep_raft INTERFACE ${raft_ARCHIVE})
endif()

find_package(OpenSSL REQUIRED)
add_library(dep_ssl INTERFACE)
target_link_libraries(dep_ssl INTERFACE OpenSSL::SSL OpenSSL::Crypto)

pkg_check_modules(libpq REQUIRED IMPORTED_TARGET libpq)
add_library(dep_pq INTERFACE)
target_link_libraries(dep_pq INTERFACE PkgConfig::libpq)
