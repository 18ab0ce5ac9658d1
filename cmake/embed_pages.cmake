# cmake -D ROOT=directory -D "PAGES=file;..." -D OUTPUT=file.c -P embed_pages.cmake: `manual_pages` has each file's path
# below ROOT and its text, then NULL.
set(rows "")
foreach(path IN LISTS PAGES)
  file(READ "${path}" text)
  string(REGEX REPLACE "([\\\\\"?])" "\\\\\\1" text "${text}")
  string(REPLACE "\n" "\\n\"\n\"" text "${text}")
  file(RELATIVE_PATH path "${ROOT}" "${path}")
  string(APPEND rows "\"/${path}\",\n\"${text}\",\n")
endforeach()
file(WRITE "${OUTPUT}" "extern const char *const manual_pages[];\nconst char *const manual_pages[] = {\n${rows}0};\n")
