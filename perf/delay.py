"""A TCP proxy on the loopback that delays data and counts it.

Usage: delay.py CONTROL_PORT LISTEN_PORT:TARGET_PORT...

A GET of /N on the control port sets the round trip to N milliseconds, and returns the bytes that
have passed in both directions since the previous one. Connecting is not delayed.
"""

import asyncio
import functools
import sys
import time

HOST = "127.0.0.1"
one_way_s = 0.0
passed_bytes = 0


async def deliver(queue, writer):
    while True:
        due, data = await queue.get()
        await asyncio.sleep(due - time.monotonic())
        if not data:
            return writer.close()
        writer.write(data)


async def copy(reader, writer):
    global passed_bytes
    queue = asyncio.Queue()
    delivery = asyncio.create_task(deliver(queue, writer))
    data = True
    while data:
        try:
            data = await reader.read(1 << 20)
        except ConnectionError:
            data = b""
        passed_bytes += len(data)
        queue.put_nowait((time.monotonic() + one_way_s, data))
    await delivery


async def proxy(port, reader, writer):
    target_reader, target_writer = await asyncio.open_connection(HOST, port)
    await asyncio.gather(copy(reader, target_writer), copy(target_reader, writer))


async def control(reader, writer):
    global one_way_s, passed_bytes
    head = await reader.readuntil(b"\r\n\r\n")
    one_way_s = float(head.split()[1][1:]) / 2000
    writer.write(b"HTTP/1.0 200 OK\r\n\r\n%d" % passed_bytes)
    passed_bytes = 0
    writer.close()


async def main(control_port, *pairs):
    for listen, target in (pair.split(":") for pair in pairs):
        await asyncio.start_server(functools.partial(proxy, target), HOST, listen)
    await (await asyncio.start_server(control, HOST, control_port)).serve_forever()


asyncio.run(main(*sys.argv[1:]))
