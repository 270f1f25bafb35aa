"""Runs the system of `image.sh` in QEMU, and commands in it. It knows nothing about Rollcall but its port."""

import select
import shlex
import socket
import subprocess
from pathlib import Path

MEMORY_MIB = 256
# The address at which the guest reaches the host's S3 server. It can reach nothing else.
S3_ADDRESS = "10.0.2.100:9000"
# How long the machine may be silent before it counts as hung.
TIMEOUT_S = 300
# With `norandmaps`, QEMU translates a library once instead of for each process.
KERNEL_OPTIONS = (
    "root=/dev/nvme0n1 rw panic=-1 console=ttyS0 quiet systemd.journald.forward_to_console=1 norandmaps mitigations=off"
)


class Machine:
    """A machine with a fresh disk. It sees the archive `files` as the device /dev/vda."""

    def __init__(self, image: Path, directory: Path, files: Path, s3_port: int) -> None:
        self.disk = directory / "disk"
        directory.mkdir()
        subprocess.run(["cp", "--sparse=always", image / "disk", self.disk], check=True)

        self.port = free_port()
        forwards = [
            f"hostfwd=tcp:127.0.0.1:{self.port}-:7101",
            f"guestfwd=tcp:{S3_ADDRESS}-cmd:socat - TCP:127.0.0.1:{s3_port}",
        ]
        options = [
            ("-m", str(MEMORY_MIB)),
            ("-cpu", "qemu64,+ssse3,+sse4.1,+sse4.2,+aes,+pclmulqdq"),
            # The guest's clock counts its instructions, so that a busy host makes it miss no deadline.
            ("-icount", "shift=0"),
            ("-kernel", str(image / "kernel")),
            ("-append", KERNEL_OPTIONS),
            ("-drive", f"file={self.disk},format=raw,if=none,id=root,cache=unsafe"),
            ("-device", "nvme,drive=root,serial=root"),
            ("-drive", f"file={files},format=raw,if=virtio,readonly=on"),
            ("-nic", ",".join(["user,model=virtio-net-pci,restrict=on,ipv6=off", *forwards])),
            ("-chardev", f"file,id=console,path={directory}/console.log,append=on"),
            ("-serial", "chardev:console"),
            ("-serial", "stdio"),
            ("-display", "none"),
        ]
        self.command = ["qemu-system-x86_64", "-nodefaults", "-no-reboot"]
        self.command += [word for option in options for word in option]
        self.start()

    def __enter__(self) -> "Machine":
        return self

    def __exit__(self, *_: object) -> None:
        self.cut_power()
        self.disk.unlink()

    def start(self) -> None:
        self.qemu = subprocess.Popen(self.command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.read_until("ready")

    def cut_power(self) -> None:
        """Loses what the guest has not written to its disk."""
        self.qemu.kill()
        self.qemu.wait()

    def shut_down(self) -> None:
        self.qemu.stdin.write(b"systemctl poweroff\n")
        self.qemu.wait(TIMEOUT_S)

    def run(self, script: str) -> str:
        """Runs a script as root, which must succeed, and returns its output."""
        status, output = self.attempt(script)
        assert status == 0, f"exit status {status} of:\n{script}\n{output}"
        return output

    def attempt(self, script: str) -> tuple[int, str]:
        self.qemu.stdin.write(f"bash -euc {shlex.quote(script)} </dev/null 2>&1; echo \"@status $?\"\n".encode())
        output, _, status = self.read_until("@status ").rpartition("@status ")
        return int(status), output.strip()

    def read_until(self, mark: str) -> str:
        """Reads up to the end of the line with this text."""
        output = b""
        while mark.encode() not in output or not output.endswith(b"\n"):
            is_readable, _, _ = select.select([self.qemu.stdout], [], [], TIMEOUT_S)
            received = self.qemu.stdout.read(4096) if is_readable else b""
            assert received, f"the machine has hung or stopped after printing:\n{output.decode(errors='replace')}"
            output += received
        return output.decode(errors="replace")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]
