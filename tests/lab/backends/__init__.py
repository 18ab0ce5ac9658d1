"""What a host runs in, other than a directory on loopback: namespaces, systemd and containers."""
