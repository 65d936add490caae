"""Runs the recipes of docs/develop/application.md, which need the history table app.

    python3 app.py -certs dev/certs -endpoints https://127.0.0.1:8433 config|leader|session|worker NAME
"""

import argparse
import base64
import contextlib
import json
import signal
import sys
import threading
import urllib.parse

from tidal import Refused, Table


def text_of(row):
    """A value that is not UTF-8 comes in base64, as do all those of a scan."""
    if "value" in row:
        return row["value"]
    return base64.b64decode(row["value_base64"]).decode(errors="replace")


def watch_config(app, apply):
    while True:
        try:
            config, query = {}, {"prefix": "config/", "at": "now", "after": ""}
            while query["after"] is not None:
                page = app.call("GET", "rows?" + urllib.parse.urlencode(query))
                config.update((row["key"], text_of(row)) for row in page["rows"])
                query.update(at=page["version"], after=page.get("next"))
            apply(config)
            for changes in app.watch("config/", query["at"]):
                for change in changes:
                    if change.get("deleted"):
                        del config[change["key"]]
                    else:
                        config[change["key"]] = text_of(change)
                apply(config)
        except Refused as error:
            if error.code != "compacted":
                raise


def lead(app, name):
    def revision(version):
        return int(version.split("-")[1], 16)

    with app.session(15) as lease:
        key = "leader/" + lease.lstrip("0")
        contenders = {"prefix": "leader/", "get": True, "keys_only": True}
        queue = joined = app.txn([], [{"key": key, "value": name, "lease": lease}, contenders])
        while ahead := [row for row in queue["results"][-1]["rows"] if revision(row["created"]) < revision(joined["version"])]:
            predecessor = max(ahead, key=lambda row: revision(row["created"]))
            with contextlib.suppress(Refused):  # the next read reports any error but compacted
                next(app.watch(predecessor["key"], queue["version"]))
            queue = app.txn([], [contenders])
        # Only the current leader can make this write.
        app.txn([{"key": key, "created": joined["version"]}], [{"key": "schedule", "value": "planned by " + name}])
        threading.Event().wait()


def register(app, name):
    app.txn([], [{"key": "logins/" + name, "value": "token", "ttl": "30m"}])
    with app.session(10) as lease:
        app.txn([], [{"key": "members/" + name, "value": "up", "lease": lease}])
        threading.Event().wait()


def work(app, do):
    with app.session(10) as lease:
        while True:
            queue = app.txn([], [{"prefix": "queue/jobs/", "get": True}])
            for job in queue["results"][0]["rows"]:
                name = job["key"].removeprefix("queue/jobs/")
                claim = "queue/claims/" + name
                claimed = app.txn([{"key": job["key"], "version": job["version"]}, {"key": claim, "exists": False}],
                                  [{"key": claim, "value": "", "lease": lease}])
                if claimed["succeeded"]:
                    app.txn([{"key": claim, "version": claimed["version"]}],
                            [{"key": job["key"], "delete": True}, {"key": claim, "delete": True},
                             {"key": "results/" + name, "value": do(text_of(job))}])
            with contextlib.suppress(Refused):  # the next read reports any error but compacted
                next(app.watch("queue/", queue["version"]))


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("-endpoints", required=True, help="URLs of nodes, with commas")
    parser.add_argument("-certs", required=True, help="folder that `tidal certs gen` or `tidal dev` made")
    parser.add_argument("recipe", choices=["config", "leader", "session", "worker"])
    parser.add_argument("name", nargs="?", default="")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))  # closes the sessions
    app = Table(args.endpoints.split(","), args.certs, "app")
    if args.recipe == "config":
        watch_config(app, lambda config: print(json.dumps(config, sort_keys=True, separators=(",", ":")), flush=True))
    elif args.recipe == "leader":
        lead(app, args.name)
    elif args.recipe == "session":
        register(app, args.name)
    else:
        work(app, str.upper)


if __name__ == "__main__":
    main()
