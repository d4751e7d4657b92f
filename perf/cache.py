"""An HTTP cache on the loopback, so that one exporter can stand for many targets.

Usage: cache.py LISTEN_PORT EXPORTER_PORT [HOST...]

Every GET returns the exporter's metrics, which are at most a second old. Like the exporter, it keeps connections open
and compresses on request.
"""

import asyncio
import functools
import gzip
import http.client
import sys
import time

HOST = "127.0.0.1"
HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\n%sContent-Length: %d\r\n\r\n"


@functools.lru_cache(maxsize=2)
def response(_second: int, is_compressed: bool) -> bytes:
    exporter = http.client.HTTPConnection(HOST, int(sys.argv[2]))
    exporter.request("GET", "/metrics")
    page = exporter.getresponse().read()
    exporter.close()

    body = gzip.compress(page, 6) if is_compressed else page
    return HEAD % (b"Content-Encoding: gzip\r\n" if is_compressed else b"", len(body)) + body


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while True:
            request = await reader.readuntil(b"\r\n\r\n")
            writer.write(response(int(time.monotonic()), b"gzip" in request))
    except (asyncio.IncompleteReadError, ConnectionError):
        writer.close()


async def main() -> None:
    server = await asyncio.start_server(serve, [HOST, *sys.argv[3:]], int(sys.argv[1]), backlog=1024)
    await server.serve_forever()


asyncio.run(main())
