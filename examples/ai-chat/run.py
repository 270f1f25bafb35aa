"""Runs the built Next.js application with a local cluster, and restarts it if it is killed."""

import os
import signal
import socket
import sys
from pathlib import Path
from subprocess import PIPE, Popen

import launch


def main() -> None:
    here = Path(__file__).parent
    args = launch.prepare(here)
    with socket.create_server(("127.0.0.1", args.port)) as probe:
        port = probe.getsockname()[1]
    os.environ.update(EXAMPLE_DATABASE=str(args.data_dir.resolve() / "database"), NEXT_TELEMETRY_DISABLED="1")
    with launch.running_cluster(args):
        while (status := serve(here, port)) == -signal.SIGKILL:
            pass
        sys.exit(f"Next.js exited with status {status}; see its error above.")


def serve(here: Path, port: int) -> int:
    command = ["node", "node_modules/next/dist/bin/next", "start", "--hostname", "127.0.0.1", "--port", str(port)]
    with Popen(command, cwd=here, stdout=PIPE, text=True, start_new_session=True) as web:
        try:
            for line in web.stdout or []:
                if "Ready in" in line:
                    print(f"Open http://127.0.0.1:{port}/\nweb server pid {web.pid}", flush=True)
            return web.wait()
        finally:
            # On SIGTERM, Next.js would wait for every answer in progress.
            web.kill()


if __name__ == "__main__":
    main()
