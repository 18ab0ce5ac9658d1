# cmake -D ROOT=repository -D OUTPUT=file.c -P embed_pages.cmake: `manual_files` has the path and the text of each file
# below /docs/, then NULL. Those are the pages' sources, and all that render-manual makes.
set(rendered "${OUTPUT}.rendered")
file(REMOVE_RECURSE "${rendered}")
execute_process(COMMAND "${ROOT}/cmake/render-manual" "${rendered}" COMMAND_ERROR_IS_FATAL ANY)

file(WRITE "${OUTPUT}" "extern const char *const manual_files[];\nconst char *const manual_files[] = {\n")
function(embed directory pattern)
  file(GLOB_RECURSE paths RELATIVE "${directory}" "${directory}/${pattern}")
  foreach(path IN LISTS paths)
    file(READ "${directory}/${path}" text)
    string(REGEX REPLACE "([\\\\\"?])" "\\\\\\1" text "${text}")
    string(REPLACE "\n" "\\n\"\n\"" text "${text}")
    file(APPEND "${OUTPUT}" "\"/docs/${path}\",\n\"${text}\",\n")
  endforeach()
endfunction()
embed("${ROOT}/docs" *.md)
embed("${rendered}" *)
file(APPEND "${OUTPUT}" "0};\n")
