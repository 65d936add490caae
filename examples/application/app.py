"""Runs the recipes of docs/develop/application.md, which need the history table app.

    python3 app.py -certs app -endpoints https://127.0.0.1:8433 config|leader|session|worker NAME
"""

import argparse
import json
import signal
import sys
import threading

from tidal import Refused, Table, query_path, text_of


def watch_config(app, apply):
    while True:
        try:
            config, query = {}, {"prefix": "config/", "at": "now", "after": ""}
            while query["after"] is not None:
                page = app.call("GET", query_path("rows", query))
                config.update((text_of(row, "key"), text_of(row)) for row in page["rows"])
                query.update(at=page["version"], after=text_of(page, "next") or None)
            apply(config)
            for changes in app.watch("config/", query["at"]):
                for change in changes:
                    if change.get("deleted"):
                        config.pop(text_of(change, "key"), None)
                    else:
                        config[text_of(change, "key")] = text_of(change)
                apply(config)
        except Refused as error:
            if error.code != "compacted":
                raise


def lead(app, name):
    with app.lock("leader", name) as lock:
        # Only the current leader can make this write.
        planned = app.txn([lock.held], [{"key": "schedule", "value": "planned by " + name}])
        if not planned["succeeded"]:
            raise RuntimeError("the leadership is lost")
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
                key = text_of(job, "key")
                name = key.removeprefix("queue/jobs/")
                claim = "queue/claims/" + name
                claimed = app.txn([{"key": key, "version": job["version"]}, {"key": claim, "exists": False}],
                                  [{"key": claim, "value": "", "lease": lease}])
                if claimed["succeeded"]:
                    app.txn([{"key": claim, "version": claimed["version"]}],
                            [{"key": key, "delete": True}, {"key": claim, "delete": True},
                             {"key": "results/" + name, "value": do(text_of(job))}])
            app.await_change("queue/", queue["version"])


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("-endpoints", required=True, help="URLs of nodes, with commas")
    parser.add_argument("-certs", help="the folder with the tls.crt, tls.key and bundle.crt of this application; none for plaintext")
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
