"""Packs the `rollcall` binary as a wheel that installs it as a script.

Usage: build_wheel.py VERSION PLATFORM_TAGS BINARY NOTICES OUTPUT_DIRECTORY
"""

import base64
import hashlib
import stat
import sys
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

# `pipx run` and `uvx` start the command that has the name of the package.
ALIAS = b'#!/bin/sh\nexec "$(dirname "$0")/rollcall" "$@"\n'


def metadata(version: str, licenses: list[Path]) -> str:
    license_files = "".join(f"License-File: {file.name}\n" for file in licenses)
    return (
        "Metadata-Version: 2.4\n"
        "Name: rollcall-server\n"
        f"Version: {version}\n"
        "Summary: A replicated WebSocket server for presence and pub/sub messaging\n"
        "License-Expression: MIT OR Apache-2.0\n"
        f"{license_files}"
        "Description-Content-Type: text/markdown\n"
        f"\n{(ROOT / 'packaging/description.txt').read_text(encoding='utf-8')}"
    )


def record_line(path: str, content: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
    return f"{path},sha256={digest},{len(content)}\n"


def build(version: str, platforms: str, binary: str, notices: str, output: str) -> None:
    # Python spells the release candidate 1.0.0-rc.1 as 1.0.0rc1 (PEP 440).
    version = version.replace("-rc.", "rc")
    name = f"rollcall_server-{version}"
    info, scripts = f"{name}.dist-info", f"{name}.data/scripts"
    tags = "".join(f"Tag: py3-none-{platform}\n" for platform in platforms.split("."))
    licenses = [ROOT / "LICENSE-APACHE", ROOT / "LICENSE-MIT", Path(notices)]
    files = {
        f"{scripts}/rollcall": Path(binary).read_bytes(),
        f"{scripts}/rollcall-server": ALIAS,
        f"{info}/METADATA": metadata(version, licenses).encode(),
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nGenerator: rollcall\nRoot-Is-Purelib: false\n{tags}".encode(),
        **{f"{info}/licenses/{file.name}": file.read_bytes() for file in licenses},
    }
    record = "".join(record_line(path, content) for path, content in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    with zipfile.ZipFile(Path(output, f"{name}-py3-none-{platforms}.whl"), "w") as wheel:
        for path, content in files.items():
            entry = zipfile.ZipInfo(path)
            entry.external_attr = (stat.S_IFREG | (0o755 if path.startswith(scripts) else 0o644)) << 16
            wheel.writestr(entry, content, zipfile.ZIP_DEFLATED)


if __name__ == "__main__":
    build(*sys.argv[1:])
