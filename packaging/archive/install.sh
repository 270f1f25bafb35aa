#!/bin/sh
# Installs the binary, its systemd service and the service's user from this archive. Run it as root, or set DESTDIR to
# install below another directory. An existing configuration is kept.
set -eu
root=$(realpath -m "${DESTDIR:-/}")
cd "$(dirname "$0")"
umask 022

install -D -m 755 rollcall "$root/usr/bin/rollcall"
install -D -m 644 -t "$root/usr/share/man/man1" man/*.1
install -D -m 644 -t "$root/usr/share/doc/rollcall" LICENSE-* THIRD-PARTY-NOTICES.txt
install -D -m 644 -t "$root/etc/systemd/system" rollcall.service
install -D -m 644 rollcall.sysusers "$root/etc/sysusers.d/rollcall.conf"
[ -e "$root/etc/rollcall/rollcall.toml" ] || install -D -m 644 -t "$root/etc/rollcall" rollcall.toml
systemd-sysusers --root="$root" rollcall.conf

echo "installed; start the service with: systemctl daemon-reload && systemctl enable --now rollcall"
