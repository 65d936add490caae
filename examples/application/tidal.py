"""A small client of one tidal table. It needs only Python's standard library."""

import contextlib
import http.client
import json
import os
import ssl
import sys
import threading
import time
import urllib.parse
import uuid


class Refused(Exception):
    """An error that a retry would get too."""

    def __init__(self, problem):
        super().__init__(problem["detail"])
        self.code = problem["code"]


def row_path(key):
    return "rows/" + urllib.parse.quote(key, safe="")


class Table:
    def __init__(self, endpoints, certs, name, client="admin"):
        """certs is a folder with tls.crt, tls.key and bundle.crt, or an authority's folder that has the client."""
        self.nodes = [urllib.parse.urlsplit(url).netloc for url in endpoints]
        self.path = f"/v1/tables/{name}/"
        self.bundle = f"{certs}/bundle.crt"
        self.own = f"{certs}/clients/{client}" if os.path.isdir(f"{certs}/clients") else certs
        self.tls()  # fails at once if a file is missing

    def tls(self):
        """Reads the files for each connection, because they are renewed while the program runs."""
        context = ssl.create_default_context(cafile=self.bundle)
        context.load_cert_chain(f"{self.own}/tls.crt", f"{self.own}/tls.key")
        return context

    def open(self, method, path, body=None, timeout=15):
        """Tries the nodes in turn for 30 s. The key makes a repeated write take effect once."""
        headers = {"Idempotency-Key": str(uuid.uuid4()), "Connection": "close"}
        if isinstance(body, dict):
            body = json.dumps(body)
        deadline = time.monotonic() + 30
        while True:
            try:
                connection = http.client.HTTPSConnection(self.nodes[0], context=self.tls(), timeout=timeout)
                connection.request(method, self.path + path, body, headers)
                response = connection.getresponse()
                if response.status < 300:
                    return response
                problem = json.load(response)
                if response.status not in (429, 502, 503) and problem["code"] != "stale-owner":
                    raise Refused(problem)
                raise ConnectionError(problem["detail"])
            except (OSError, http.client.HTTPException):
                if time.monotonic() > deadline:
                    raise
                self.next_node()

    def next_node(self):
        self.nodes = self.nodes[1:] + self.nodes[:1]
        time.sleep(0.1)

    def call(self, method, path, body=None, timeout=15):
        with self.open(method, path, body, timeout) as response:
            return json.loads(response.read() or "null")

    def get(self, key):
        """Returns a row's value as bytes, or None if there is no such row."""
        try:
            with self.open("GET", row_path(key)) as response:
                return response.read()
        except Refused as error:
            if error.code != "row-not-found":
                raise
            return None

    def put(self, key, value):
        """Stores bytes under a key."""
        self.open("PUT", row_path(key), value).close()

    def delete(self, key):
        self.open("DELETE", row_path(key)).close()

    def txn(self, conditions, operations):
        return self.call("POST", "txn", {"if": conditions, "then": operations})

    def watch(self, prefix, after):
        """Yields the changes of each revision, and resumes after the last whole line."""
        while True:
            with self.open("GET", "changes?" + urllib.parse.urlencode({"prefix": prefix, "after": after})) as response:
                with contextlib.suppress(OSError, http.client.HTTPException):
                    for line in response:
                        revision = json.loads(line) if line.endswith(b"\n") else {}
                        if "version" not in revision:
                            break  # if the error is final, the next request gets it as its status
                        after = revision["version"]
                        if revision["changes"]:
                            yield revision["changes"]
            self.next_node()

    @contextlib.contextmanager
    def session(self, ttl):
        """Yields a lease that a thread renews. If the lease is lost, the process exits."""
        lease = self.call("POST", "leases", {"ttl": f"{ttl}s"})["id"]
        closed = threading.Event()

        def renew():
            try:
                while not closed.wait(ttl / 3):
                    self.call("POST", f"leases/{lease}/renew", timeout=ttl / 4)
            except Exception as error:
                if not closed.is_set():
                    print("the session is lost:", error, file=sys.stderr, flush=True)
                    os._exit(1)

        threading.Thread(target=renew, daemon=True).start()
        try:
            yield lease
        finally:
            closed.set()
            self.call("DELETE", f"leases/{lease}")
