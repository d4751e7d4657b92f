"""An HTTP cache on the loopback, so that one exporter can stand for many targets.

Usage: cache.py LISTEN_PORT EXPORTER_PORT

Every GET returns the exporter's metrics, which are at most a second old.
"""

import http.client
import http.server
import sys
import time

HOST = "127.0.0.1"
KEPT_S = 1.0


class Handler(http.server.BaseHTTPRequestHandler):
    page = b""
    fetched_at = float("-inf")

    def do_GET(self):
        if time.monotonic() - Handler.fetched_at > KEPT_S:
            exporter = http.client.HTTPConnection(HOST, int(sys.argv[2]))
            exporter.request("GET", "/metrics")
            Handler.page = exporter.getresponse().read()
            Handler.fetched_at = time.monotonic()
            exporter.close()

        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", str(len(Handler.page)))
        self.end_headers()
        self.wfile.write(Handler.page)

    def log_message(self, *_):
        pass


class Server(http.server.HTTPServer):
    request_queue_size = 1024


Server((HOST, int(sys.argv[1])), Handler).serve_forever()
