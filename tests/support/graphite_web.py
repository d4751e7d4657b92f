"""Runs Debian's graphite-web on the loopback, with its files in one directory.

Usage: /usr/bin/python3 graphite_web.py DIRECTORY PORT [LINES]

LINES is a file of carbon lines, which are first stored as carbon would store them, at 10 s for
8 days: Holt-Winters reads a week. Responses are not cached. The server logs "serving" when it is.
"""

import collections
import inspect
import os
import sys
import types
from wsgiref.simple_server import WSGIRequestHandler, make_server

import whisper

ARCHIVES = [(10, 8 * 8640)]


def configure(directory):
    os.makedirs(f"{directory}/whisper", exist_ok=True)
    settings = sys.modules["settings_of_m3ring"] = types.ModuleType("settings_of_m3ring")
    settings.STORAGE_DIR = settings.LOG_DIR = settings.CONF_DIR = directory
    settings.DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
    settings.SECRET_KEY = "for tests"
    # There is no carbon cache to ask.
    settings.CARBONLINK_HOSTS, settings.REPLICATION_FACTOR = [], 0
    settings.LOG_INFO_PERFORMANCE = False
    # The pool's threads would give up on a slow machine, and cost CPU time.
    settings.USE_WORKER_POOL = False
    settings.FIND_TIMEOUT = settings.FETCH_TIMEOUT = 3600
    os.environ.update(GRAPHITE_SETTINGS_MODULE=settings.__name__, TZ="UTC")
    # /functions uses these two, which Python 3.11 has removed, for a text that nobody reads here.
    inspect.getargspec, inspect.formatargspec = inspect.getfullargspec, lambda *_: "()"


def create_tables():
    """Does what the migrations would, which take seconds."""
    from django.apps import apps
    from django.db import connection

    with connection.schema_editor() as editor:
        for model in apps.get_models():
            editor.create_model(model)


def store(directory, lines):
    from graphite.storage import STORE
    from graphite.tags.utils import TaggedSeries

    points = collections.defaultdict(list)
    for line in lines:
        path, value, time = line.split()
        points[path].append((int(time), float(value)))
    for path, values in points.items():
        if ";" in path:
            path = STORE.tagdb.tag_series(path)
        file = f"{directory}/whisper/{TaggedSeries.encode(path, '/', hash_only=True)}.wsp"
        os.makedirs(os.path.dirname(file), exist_ok=True)
        whisper.create(file, ARCHIVES, sparse=True)
        whisper.update_many(file, values)


class Handler(WSGIRequestHandler):
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass


def main(directory, port, lines=None):
    configure(directory)
    from graphite.wsgi import application

    create_tables()
    if lines:
        with open(lines) as file:
            store(directory, file)
    server = make_server("127.0.0.1", int(port), application, handler_class=Handler)
    print("serving", file=sys.stderr, flush=True)
    server.serve_forever()


main(*sys.argv[1:])
