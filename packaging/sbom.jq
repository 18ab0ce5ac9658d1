# A CycloneDX document from the fields of a .deb, one a line. $sha256 is the program's checksum.
def entries: split(", ")[] | capture("^(?<name>[^ ]+) \\([>=]+ (?<version>[^)]+)\\)$");

([inputs | capture("^(?<key>[^:]+): (?<value>.*)$")] | from_entries) as $deb
| [
    ($deb["Static-Built-Using"] | entries | {
      type: "library", "bom-ref": .name, name, version,
      description: "Linked statically, from this Debian source package",
      purl: "pkg:deb/debian/\(.name)@\(.version | @uri)?arch=source"
    }),
    ($deb.Depends | entries | {
      type: "library", "bom-ref": .name, name,
      description: "Not included: the host supplies version \(.version) or later"
    })
  ] as $libraries
| {
    bomFormat: "CycloneDX", specVersion: "1.5", version: 1,
    metadata: {component: {
      type: "application", "bom-ref": "pgquorum", name: "pgquorum", version: $deb.Version,
      description: "The program for Linux on \($deb.Architecture)",
      licenses: [{license: {id: "PostgreSQL"}}],
      hashes: [{alg: "SHA-256", content: $sha256}]
    }},
    components: $libraries,
    dependencies: [{ref: "pgquorum", dependsOn: [$libraries[].name]}]
  }
