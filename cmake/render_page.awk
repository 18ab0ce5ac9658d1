# Completes cmark-gfm's HTML of `page`, a path in the repository: anchors as GitHub makes them, and the links of
# render-manual's layout.

function anchor(heading,    id) {
    id = tolower(heading)
    gsub(/<[^>]*>|&[a-z]+;/, "", id)
    gsub(/[^a-z0-9_ -]/, "", id)
    gsub(/ /, "-", id)
    if (seen[id]++)
        id = id "-" (seen[id] - 1)
    return id
}

# The attribute for a link's target, or nothing if the manual lacks that file.
function href(target,    path) {
    if (target ~ /^(#|[a-z]+:)/)
        return " href=\"" target "\""
    path = "/" directory target
    while (sub(/\/[^\/]+\/\.\.\//, "/", path))
        continue
    if (path !~ /^\/(docs\/|conf\/|(CHANGELOG|CONTRIBUTING|SECURITY)\.md)/)
        return ""
    sub(/^\/(docs\/)?/, "", path)
    sub(/README\.md/, "index.md", path)
    sub(/\.md/, ".html", path)
    return " href=\"" up path "\""
}

BEGIN {
    directory = page
    sub(/[^\/]*$/, "", directory)
    up = directory
    sub(/^docs\//, "", up)
    gsub(/[^\/]+/, "..", up)
}

/^<h[1-6]>/ {
    $0 = substr($0, 1, 3) " id=\"" anchor($0) "\"" substr($0, 4)
}

{
    rest = $0
    while (match(rest, /<a href="[^"]*"/)) {
        printf "%s<a%s", substr(rest, 1, RSTART - 1), href(substr(rest, RSTART + 9, RLENGTH - 10))
        rest = substr(rest, RSTART + RLENGTH)
    }
    print rest
}
