"""Follows the manual's single server from its installation to its removal, on two small virtual machines.

Usage: story.py PACKAGES IMAGE OUTPUT. The directory OUTPUT receives each machine's console, which has the server's log.
"""

import logging
import re
import shlex
import shutil
import subprocess
import sys
import tarfile
import textwrap
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

from machine import S3_ADDRESS, Machine
from moto.server import ThreadedMotoServer
from rooms import ROOM_BYTES, Rooms

# Emulation is slow, so the host writes most of the state that fills the machine.
PREPARED_BYTES = 70_000_000
# The allocator takes a few huge pages before the program can turn them off.
EARLY_HUGE_PAGES_KIB = 8192
DOCS = Path(__file__).parents[2] / "docs/deployment"
# What a person on the machine has set after the first two steps.
SESSION = "cd /etc/rollcall; export ROLLCALL_CA=cert.pem CURL_CA_BUNDLE=cert.pem\n"


def main(packages: Path, image: Path, output: Path) -> None:
    shutil.rmtree(output, ignore_errors=True)
    output.mkdir()
    rooms = Rooms()
    files = prepare_files(packages, output, rooms)
    s3_port = start_bucket()

    with Machine(image, output / "first", files, s3_port) as machine:
        for chapter in [set_up, reload, offer_huge_pages, add_prepared_state, turn_on_backups, fill_memory, cut_power]:
            tell(chapter, machine, rooms)
        saved = machine.run("tar -cz -C /etc rollcall | base64 -w 0")
        tell(shut_down, machine, rooms)

    with Machine(image, output / "second", files, s3_port) as machine:
        install(machine)
        machine.run(f"echo {saved} | base64 -d | tar -xz --no-same-owner -C /etc")
        for chapter in [restore, remove]:
            tell(chapter, machine, rooms)


def tell(chapter: Callable[[Machine, Rooms], None], machine: Machine, rooms: Rooms) -> None:
    start = time.monotonic()
    chapter(machine, rooms)
    print(f"{chapter.__name__}: ok in {time.monotonic() - start:.0f} s, with {rooms.size() // 10**6} MB", flush=True)


def set_up(machine: Machine, rooms: Rooms) -> None:
    install(machine)
    machine.run(SESSION + "".join(block(text) for text in ["openssl req", "key.pem &&", "> jwt", "rollcall jwt"]))
    write(machine, "rollcall.toml", block("listen ="))
    machine.run(SESSION + block("check-config") + block("systemctl restart"))

    verified = machine.run(SESSION + block("rollcall status"))
    assert "Healthy" in verified and " 401" in verified, verified
    connect(machine, rooms)


def reload(machine: Machine, rooms: Rooms) -> None:
    origin = "http://localhost:8000"
    pid = service(machine, "MainPID")
    assert not rooms.allows_origin(origin)

    machine.run(SESSION + f"""sed -i 's|^allow_origins = .|&"{origin}", |' rollcall.toml; systemctl reload rollcall""")
    machine.run("grep -qm 1 'configuration reloaded' <(journalctl -u rollcall --follow --no-tail)")
    assert rooms.allows_origin(origin)

    status, _ = machine.attempt(SESSION + "sed -i '1i misspelt = 1' rollcall.toml; systemctl reload rollcall")
    assert status != 0, "the reload accepted an invalid configuration"
    machine.run(SESSION + "sed -i 1d rollcall.toml")
    assert rooms.allows_origin(origin) and service(machine, "MainPID") == pid


def offer_huge_pages(machine: Machine, rooms: Rooms) -> None:
    # This is Debian's default from 512 MiB on. It stays until the power cut.
    machine.run("echo always > /sys/kernel/mm/transparent_hugepage/enabled; systemctl restart rollcall")
    check_huge_pages(machine)


def add_prepared_state(machine: Machine, rooms: Rooms) -> None:
    machine.run("""
        systemctl stop rollcall
        rm -r /var/lib/rollcall
        tar -xf /dev/vda -C /var/lib rollcall
        chown -R rollcall: /var/lib/rollcall
    """)


def turn_on_backups(machine: Machine, rooms: Rooms) -> None:
    write(machine, "environment", block("AWS_ACCESS_KEY_ID") + f"AWS_ENDPOINT_URL=http://{S3_ADDRESS}\n")
    write(machine, "rollcall.toml", block("listen =").replace("[auth]", block("backup_every_s") + "[auth]"))
    machine.run(SESSION + block("chmod 600"))
    rooms.check()


def fill_memory(machine: Machine, rooms: Rooms) -> None:
    pid = service(machine, "MainPID")
    rooms.fill()

    # The status needs memory for a second process.
    print(machine.run(SESSION + block("rollcall status").splitlines()[0]))
    print(machine.run("grep -E 'MemTotal|MemAvailable' /proc/meminfo"))
    assert service(machine, "MainPID") == pid, "the server has restarted"
    check_huge_pages(machine)


def cut_power(machine: Machine, rooms: Rooms) -> None:
    rooms.change("before the power cut")
    machine.cut_power()
    machine.start()

    # The service starts by itself, and this waits for it.
    machine.run("systemctl is-system-running --wait")
    rooms.check()
    assert service(machine, "NRestarts") == "0"


def shut_down(machine: Machine, rooms: Rooms) -> None:
    rooms.change("before the planned stop")
    machine.shut_down()


def restore(machine: Machine, rooms: Rooms) -> None:
    status, _ = machine.attempt("chgrp -R rollcall /etc/rollcall; systemctl restart rollcall")
    assert status != 0, "an empty cluster has started beside the backups"
    machine.run("journalctl --sync; journalctl -u rollcall | grep 'rollcall restore'")

    # Leave the group to the manual's commands.
    machine.run("chgrp -R root /etc/rollcall")
    print(machine.run(SESSION + block("rollcall restore")))
    connect(machine, rooms)
    rooms.check()

    rooms.change("after the restore")
    assert service(machine, "NRestarts") == "0"


def remove(machine: Machine, rooms: Rooms) -> None:
    pid = service(machine, "MainPID")
    machine.run(block("apt purge", "install.md"))
    assert service(machine, "LoadState") == "not-found"
    machine.run(f"for gone in /proc/{pid} /usr/bin/rollcall /etc/rollcall/rollcall.toml; do test ! -e $gone; done")
    machine.run("ls /var/lib/rollcall/* /etc/rollcall/key.pem; id rollcall")

    machine.run(block("userdel", "install.md"))
    left = machine.run("find /etc /usr /var -name '*rollcall*'; grep rollcall /etc/passwd /etc/group || true")
    assert not left, left


def install(machine: Machine) -> None:
    machine.run("cd; tar -xf /dev/vda target\n" + block("apt install"))
    assert service(machine, "ActiveState") == "active"


def connect(machine: Machine, rooms: Rooms) -> None:
    rights = """'{"publish": ["*"], "watch": ["*"], "admin": true}'"""
    token = machine.run(SESSION + f"rollcall token ops --config rollcall.toml --rights {rights} 2>/dev/null")
    rooms.connect(machine.port, token, machine.run("cat /etc/rollcall/cert.pem"))


def check_huge_pages(machine: Machine) -> None:
    report = machine.run(f"cd /proc/{service(machine, 'MainPID')}; cat status smaps_rollup")
    fields = dict(re.findall(r"(\w+):\s+(\d+)", report))
    assert fields["THP_enabled"] == "0" and int(fields["AnonHugePages"]) <= EARLY_HUGE_PAGES_KIB, report


def service(machine: Machine, name: str) -> str:
    return machine.run(f"systemctl show rollcall --value --property {name}")


def write(machine: Machine, name: str, content: str) -> None:
    machine.run(f"printf %s {shlex.quote(content)} > /etc/rollcall/{name}")


def block(text: str, page: str = "single-server.md") -> str:
    """The page's first code block that contains `text`."""
    for code in re.findall(r"```.*\n((?:.*\n)*?) *```", (DOCS / page).read_text()):
        if text in code:
            return textwrap.dedent(code)
    raise LookupError(f"no code block of {page} contains {text!r}")


def prepare_files(packages: Path, output: Path, rooms: Rooms) -> Path:
    """Writes an archive with the Debian package and a data directory."""
    data = output / "data"
    serve = [packages / "rollcall/rollcall", "serve", "--listen=127.0.0.1:0", f"--data-dir={data}"]
    # About the limit on the machine, which could not load the journal of a larger server.
    variables = {"ROLLCALL_MEMORY_LIMIT_BYTES": "136MiB"}
    with subprocess.Popen(serve, env=variables, stdout=subprocess.PIPE, text=True) as server:
        try:
            rooms.connect(int(re.search(r"127\.0\.0\.1:(\d+)", server.stdout.readline())[1]))
            for _ in range(PREPARED_BYTES // ROOM_BYTES):
                assert rooms.add(), "the host's server is full"
        finally:
            server.terminate()

    [package] = packages.glob("*.deb")
    with tarfile.open(output / "files.tar", "w") as files:
        files.add(package, f"target/dist/{package.name}")
        files.add(data, "rollcall")
    shutil.rmtree(data)
    return output / "files.tar"


def start_bucket() -> int:
    """Starts an S3 server with the manual's bucket, and returns its port."""
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    server.start()

    _, port = server.get_host_and_port()
    request = urllib.request.Request(f"http://127.0.0.1:{port}/bucket", method="PUT")
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).close()
    return port


if __name__ == "__main__":
    main(*(Path(argument).resolve() for argument in sys.argv[1:]))
