"""Run the application and a three-server Rollcall cluster on this machine, until Ctrl-C."""

import argparse
import base64
import logging
import os
import secrets
import signal
import sqlite3
import sys
from collections.abc import Iterable
from contextlib import closing, suppress
from pathlib import Path
from string import Template
from subprocess import PIPE, Popen
from urllib.parse import urlsplit

from werkzeug.serving import make_server

from app import app

HERE = Path(__file__).parent


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=7300, help="Rollcall uses the next three ports; 0 picks free ones")
    parser.add_argument("--data-dir", type=Path, default=HERE / "data", help="for secrets, SQLite and Rollcall's state")
    args = parser.parse_args()
    logging.getLogger("werkzeug").setLevel(logging.WARNING)
    for stop in signal.SIGTERM, signal.SIGHUP:
        signal.signal(stop, signal.default_int_handler)

    web = make_server("127.0.0.1", args.port, app, threaded=True)
    configure(args.data_dir, web.port)
    command = [os.environ.get("ROLLCALL_BIN", "rollcall"), "dev", "--config", "rollcall.toml", "--log", "warn"]
    command += ["--data-dir", "rollcall", "--base-port", str(args.port and args.port + 1)]
    with Popen(command, cwd=args.data_dir, stdout=PIPE, text=True, start_new_session=True) as cluster:
        try:
            app.config["SERVERS"] = wait_until_ready(cluster.stdout or [])
            print(f"Team app: http://127.0.0.1:{web.port}/", flush=True)
            print(f"Second user: http://localhost:{web.port}/", flush=True)
            web.serve_forever()
        finally:
            cluster.terminate()


def configure(data: Path, port: int) -> None:
    """Creates the secrets, the database and Rollcall's configuration."""
    data.mkdir(mode=0o700, parents=True, exist_ok=True)
    app.config.update(
        DATABASE=data / "team.sqlite",
        SECRET_KEY=secret(data / "cookie.secret"),
        TOKEN_SECRET=secret(data / "token.secret"),
        WEBHOOK_SECRET=secret(data / "webhook.secret", prefix="whsec_"),
    )
    with closing(sqlite3.connect(app.config["DATABASE"])) as database:
        database.executescript((HERE / "schema.sql").read_text())
    config = data / "rollcall.toml"
    config.write_text(Template((HERE / "rollcall.toml").read_text("utf-8")).substitute(port=port), "utf-8")


def secret(file: Path, prefix: str = "") -> str:
    if not file.exists():
        file.touch(mode=0o600)
        file.write_text(prefix + base64.b64encode(secrets.token_bytes(33)).decode())
    return file.read_text().strip()


def wait_until_ready(output: Iterable[str]) -> list[str]:
    """Returns each server's host and port, from lines such as `server 1 pid 4242 ws://127.0.0.1:7301/ws`."""
    servers: list[str] = []
    for line in output:
        if line == "ready\n":
            return servers
        print(line, end="")
        servers.append(urlsplit(line.split()[-1]).netloc)
    sys.exit("Rollcall did not start; see its error above.")


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        main()
