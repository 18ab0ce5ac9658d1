# scripts/package supplies the staged files and the scriptlets. rpmbuild derives the required libraries from the program.
%global _build_id_links none
%global __os_install_post %{nil}
%global _binary_payload w6.xzdio
# The same source gives the same package on every host and day.
%global _buildhost reproducible
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: pgquorum
Version: @version@
Release: 1
Summary: PostgreSQL high availability with embedded Raft
License: PostgreSQL AND MIT AND BSD-2-Clause AND BSD-3-Clause AND LGPL-2.1-or-later AND LGPL-3.0-only WITH LGPL-3.0-linking-exception
Packager: @packager@
Requires(pre): /usr/sbin/runuser, coreutils, sed
Requires(post): /usr/sbin/useradd, /usr/sbin/groupadd, coreutils, grep, sed
Recommends: postgresql-server
Recommends: pgbackrest
Recommends: /usr/bin/curl, ca-certificates

%description
%include %{_sourcedir}/description

%install
cp -a %{_sourcedir}/usr %{buildroot}/

%pre -f %{_sourcedir}/pre

%post -f %{_sourcedir}/post

%preun -f %{_sourcedir}/preun

%postun -f %{_sourcedir}/postun

%files
/usr/bin/pgquorum
/usr/lib/systemd/system/pgquorum.service
/usr/lib/systemd/system/pgquorum-container.service
/usr/lib/systemd/system/pgquorum-reboot.socket
/usr/lib/systemd/system/pgquorum-reboot@.service
/usr/share/bash-completion/completions/pgquorum
%doc /usr/share/man/man1/pgquorum.1.gz
%dir /usr/share/doc/pgquorum
%doc /usr/share/doc/pgquorum/*.md
%doc /usr/share/doc/pgquorum/conf
%doc /usr/share/doc/pgquorum/docs
%license /usr/share/doc/pgquorum/LICENSE
%license /usr/share/doc/pgquorum/licenses
