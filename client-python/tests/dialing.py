"""How both clients reach a server. The arguments are a server's URL, a TLS server's URL, its certificate and key."""

import asyncio
import gc
import os
import re
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import traceback
import unittest
import urllib.request
import weakref
from pathlib import Path
from unittest.mock import patch
from urllib.parse import urlsplit

import suite
import uvloop
from rollcall import Rollcall, RollcallError, SyncRollcall
from rollcall._dial import dial, dial_async, interleave
from rollcall._fork import Owner
from rollcall._http import Address, Pool
from rollcall._proxy import Proxy
from rollcall._websocket import open_websocket
from test_sync import Handler, Server
from websockets.asyncio.server import serve
from websockets.exceptions import SecurityError

URL, TLS_URL, CERTIFICATE, KEY = sys.argv[1:]
TLS = ssl.create_default_context(cafile=CERTIFICATE)
SERVER_TLS = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
SERVER_TLS.load_cert_chain(CERTIFICATE, KEY)
PASSWORD = "open-sesame"


class Uvloop(uvloop.Loop):
    async def getaddrinfo(self, *args, **options):
        return socket.getaddrinfo(*args, **options)


def on_each_loop(work):
    for factory in (asyncio.new_event_loop, Uvloop):
        loop = factory()
        try:
            loop.run_until_complete(work())
        finally:
            loop.close()


def resolving(*addresses):
    """Gives the name `localhost` these addresses."""
    real = socket.getaddrinfo

    def resolve(host, *args, **options):
        if host != "localhost" or options.get("flags"):
            return real(host, *args, **options)
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", address) for address in addresses]

    return patch("socket.getaddrinfo", resolve)


class Dialing(unittest.TestCase):
    def keep(self, resource):
        self.addCleanup(resource.close)
        return resource

    def refusing(self):
        bound = self.keep(socket.socket())
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # A proxy can still listen on it.
        bound.bind(("127.0.0.1", 0))
        return bound.getsockname()

    def silent(self):
        """Linux drops the packets for a listener whose queue is full."""
        address = self.keep(socket.create_server(("127.0.0.1", 0), backlog=0)).getsockname()
        self.keep(socket.create_connection(address))
        return address

    def start_proxy(self):
        host, port = self.refusing()
        config = self.keep(tempfile.NamedTemporaryFile("w"))
        print(f"Listen {host}\nPort {port}\nTimeout 600\nBasicAuth ann {PASSWORD}", file=config, flush=True)
        proxy = subprocess.Popen(["tinyproxy", "-d", "-c", config.name], stdout=subprocess.PIPE, text=True)
        self.addCleanup(proxy.communicate)
        self.addCleanup(proxy.kill)
        self.assertTrue(any("Accepting connections" in line for line in proxy.stdout))
        return proxy, (host, port)

    def assert_all_publish(self, url, **options):
        async def publish():
            async with await Rollcall.connect(url, timeout=60, tls=TLS, **options) as client:
                self.assertGreater(await client.publish(1, room="r"), 0)

        on_each_loop(publish)
        with SyncRollcall(url, timeout=60, tls=TLS, **options) as client:
            self.assertLess(client.publish(1, room="r"), client.publish(2, room="r"))

    def test_a_silent_or_refusing_address_hides_no_other(self):
        server = urlsplit(URL)
        with resolving(self.silent(), self.refusing(), (server.hostname, server.port)):
            self.assert_all_publish("ws://localhost/ws")
            dial("localhost", 80, None, 3600).close()

    def test_families_alternate(self):
        self.assertEqual(list(interleave(["6a", "6b", "6c", "4a"])), ["6a", "4a", "6b", "6c"])

    def test_a_failed_race_leaves_no_socket(self):
        silent = [self.silent(), self.silent()]
        refusing = [self.refusing(), self.refusing()]

        async def fail():
            before = set(os.listdir("/proc/self/fd"))
            timeouts = (TimeoutError, asyncio.TimeoutError)
            for addresses, timeout_s, error in ((silent, 0.02, timeouts), (refusing, 60, ConnectionRefusedError)):
                with resolving(*addresses), patch("rollcall._dial.HEAD_START_S", 0.001):
                    self.assertRaises(error, dial, "localhost", 80, None, timeout_s)
                    with self.assertRaises(error):
                        await asyncio.wait_for(dial_async("localhost", 80, None), timeout_s)
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)
            self.assertLessEqual(len(os.listdir("/proc/self/fd")), len(before))

        on_each_loop(fail)

    def test_a_redirect_is_followed_unless_it_drops_tls(self):
        def redirect(connection, _):
            response = connection.respond(307, "")
            response.headers["Location"] = URL
            return response

        async def follow(scheme, tls):
            async with serve(None, "127.0.0.1", 0, process_request=redirect, ssl=tls) as server:
                url = f"{scheme}://127.0.0.1:{server.sockets[0].getsockname()[1]}"
                async with await open_websocket(url, TLS, None, Owner(print)) as websocket:
                    return websocket.subprotocol

        self.assertEqual(asyncio.run(follow("ws", None)), "rollcall.v1.json")
        self.assertRaises(SecurityError, asyncio.run, follow("wss", SERVER_TLS))

    def test_a_normal_close_sends_1000(self):
        async def close():
            codes = asyncio.Queue()

            async def handle(connection):
                await connection.recv()
                codes.put_nowait(connection.close_code)
                await connection.wait_closed()
                codes.put_nowait(connection.close_code)

            async with serve(handle, "127.0.0.1", 0) as server:
                url = f"ws://127.0.0.1:{server.sockets[0].getsockname()[1]}"
                async with await Rollcall.connect(url, lazy=True, timeout=60):
                    self.assertIsNone(await codes.get())
                self.assertEqual(await codes.get(), 1000)

        on_each_loop(close)

    def test_both_clients_use_a_proxy_with_and_without_tls(self):
        proxy, address = self.start_proxy()
        with resolving(self.silent(), address), patch("rollcall._dial.HEAD_START_S", 0.001):
            for url in (URL, TLS_URL):
                self.assert_all_publish(url, proxy=f"http://ann:{PASSWORD.replace('-', '%2D')}@localhost")
        proxy.kill()
        log = proxy.stdout.read()
        for url in (URL, TLS_URL):
            self.assertGreaterEqual(log.count(f"CONNECT {urlsplit(url).netloc} "), 3)

    def test_the_manuals_recipe_follows_the_environment(self):
        manual = (Path(__file__).parents[2] / "docs/clients/python.md").read_text()
        [recipe] = re.findall(r"`proxy=(None if .*?)`", manual)
        host = urlsplit(URL).hostname
        proxy = "http://{}:{}".format(*self.refusing())

        def choose(**environment):
            with patch.dict(os.environ, environment, clear=True):
                return eval(recipe, {**vars(urllib.request), "host": host})

        self.assertIsNone(choose())
        self.assertEqual(choose(HTTPS_PROXY=proxy, NO_PROXY="example.com"), proxy)
        self.assertIsNone(choose(https_proxy=proxy, no_proxy="*"))
        self.assert_all_publish(URL, proxy=choose(HTTPS_PROXY=proxy, NO_PROXY=f"example.com, {host}"))

    def test_errors_name_the_proxy_and_never_its_password(self):
        _, (host, port) = self.start_proxy()
        proxy = Proxy.parse(f"http://bob:{PASSWORD}@{host}:{port}")
        refusal = rf"^proxy {host}:{port}: CONNECT returned HTTP 40[17]; check the user name and password$"
        self.assertRaisesRegex(OSError, refusal, dial, *self.refusing(), proxy, 60)
        self.assertRaisesRegex(OSError, refusal, asyncio.run, dial_async(*self.refusing(), proxy))
        self.assertEqual(repr(proxy), f"Proxy(host='{host}', port={port})")
        for form in ("socks5://a:{}@h", "a:{}@h", "http://a:{}", "http://a:1/{}@h", "http://a:[{}]@", "http://a:#{}@h"):
            for create in (SyncRollcall, lambda url, proxy: asyncio.run(Rollcall.connect(url, proxy=proxy))):
                with self.assertRaises(RollcallError) as raised:
                    create(URL, proxy=form.format(PASSWORD))
                self.assertEqual(raised.exception.field, "proxy")
                self.assertNotIn(PASSWORD, "".join(traceback.format_exception(raised.exception)))

    def test_a_response_is_read_over_tls_after_its_attempt_was_extended(self):
        extensions = threading.Semaphore(0)

        class Late(Handler):
            def do_POST(self):
                extensions.acquire()
                extensions.acquire()
                self.respond()

        with Server(("127.0.0.1", 0), Late) as server:
            server.script, server.requests, server.tokens = [], [], []
            server.socket = SERVER_TLS.wrap_socket(server.socket, server_side=True)
            threading.Thread(target=server.handle_request, daemon=True).start()
            pool = self.keep(Pool(Address(True, *server.server_address, ""), lambda: TLS, None))
            response = pool.exchange("POST", "/", b"1", {}, 60, 0.05, lambda _: extensions.release() or 0.01)
        self.assertEqual(response.body, b'{"revision": 7}')

    def test_a_closed_client_is_freed_with_its_callbacks(self):
        async def use(url):
            async def get_token():
                called.set()

            called = asyncio.Event()
            async with await Rollcall.connect(url, get_token=get_token, lazy=True, timeout=60) as client:
                await called.wait()
                if url == URL:
                    (await client.join("r", as_="ann", state=True)).on("message", get_token)
            return weakref.ref(client), weakref.ref(get_token)

        async def check():
            for url in (URL, *(f"ws://{host}:{port}" for host, port in (self.refusing(), self.silent()))):
                references = await asyncio.create_task(use(url))
                gc.collect()
                self.assertEqual([reference() for reference in references], [None, None], url)

        on_each_loop(check)


suite.run()
