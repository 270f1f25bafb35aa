#!/bin/sh
# Writes a minimal Debian system to the directory $1: its file system `disk`, and its `kernel`. Run it as root.
set -eu
PATH=$PATH:/usr/sbin:/sbin
release=bookworm
root=$1/root

# Without a Debian source in apt's configuration, debootstrap uses its default.
source=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' 'Created-By: Packages' | head -n 1)
# An interrupted debootstrap can leave mounts behind.
rm -rf --one-file-system "$1"
mkdir -p "$root"
debootstrap --variant=minbase --include=linux-image-cloud-amd64,systemd-sysv,sudo,ca-certificates,curl \
    "$release" "$root" ${source:+"$source"}

echo rollcall > "$root/etc/hostname"
printf '127.0.0.1 localhost rollcall\n10.0.2.15 rollcall.example\n' > "$root/etc/hosts"
: > "$root/etc/resolv.conf"
echo 'APT::Get::Assume-Yes "true";' > "$root/etc/apt/apt.conf.d/yes"
printf '[Match]\nType=ether\n[Network]\nAddress=10.0.2.15/24\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n' \
    > "$root/etc/systemd/network/qemu.network"

# machine.py sends its commands to this shell.
cat > "$root/etc/systemd/system/shell.service" <<'END'
[Unit]
Wants=network-online.target
After=network-online.target
[Service]
User=root
ExecStart=/bin/sh -c 'exec <>/dev/ttyS1 >&0; stty raw -echo; echo ready; cat | bash'
[Install]
WantedBy=multi-user.target
END
chroot "$root" systemctl enable systemd-networkd.service shell.service
chroot "$root" systemctl mask getty.target timers.target

# The kernel has the drivers for NVMe and ext4, so it needs no initrd.
cp "$root"/boot/vmlinuz-* "$1/kernel"
rm -r "$root"/boot/* "$root"/var/cache/apt/archives/*.deb "$root"/var/lib/apt/lists/*
mkfs.ext4 -q -d "$root" "$1/disk" 3G
rm -rf --one-file-system "$root"
# Let a user who ran this with sudo delete the result.
chown -R --reference="$1/.." "$1"
