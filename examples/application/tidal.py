"""A small client of one tidal table. It needs only Python's standard library, and threads may share it.

A call raises Refused if the cluster refuses it. After any other error, a write may or may not have been applied.
"""

import base64
import collections
import contextlib
import http.client
import itertools
import json
import math
import os
import queue
import random
import ssl
import sys
import threading
import time
import urllib.parse
import uuid

# The fencing token of a lock, and the condition that it is still held, for a transaction.
HeldLock = collections.namedtuple("HeldLock", "token held")


class Refused(Exception):
    """An error that a retry would get too."""

    def __init__(self, problem):
        super().__init__(problem["detail"])
        self.code = problem["code"]


def row_path(key):
    return "rows/" + urllib.parse.quote(_bytes(key), safe="")


def query_path(path, query):
    return path + "?" + urllib.parse.urlencode(query, errors="surrogateescape")


def text_of(row, field="value"):
    """Returns a row's value or key. Bytes that are not UTF-8 become surrogates, which a Table writes back unchanged."""
    if field + "_base64" in row:
        return base64.b64decode(row[field + "_base64"]).decode(errors="surrogateescape")
    return row.get(field, "")


class Table:
    def __init__(self, endpoints, certs, name):
        """certs is the application's own folder with tls.crt, tls.key and bundle.crt, or None for plaintext."""
        self.nodes = [urllib.parse.urlsplit(url).netloc for url in endpoints]
        self.path = f"/v1/tables/{name}/"
        self.certs = certs
        self._cluster = {}  # the header that names the cluster which has served first
        self._position = (None, 0)  # with the time at which it was read
        if certs and os.path.isdir(f"{certs}/clients"):
            raise ValueError(f"{certs} is an authority's folder: give the application its own, as in docs/develop/connect.md")
        if certs:
            self.tls()  # fails at once if a file is missing
        elif not all(url.startswith("http://") for url in endpoints):
            raise ValueError("without certificates, every endpoint must begin with http://")

    def tls(self):
        """Reads the files for each connection, because they are renewed while the program runs."""
        context = ssl.create_default_context(cafile=f"{self.certs}/bundle.crt")
        context.load_cert_chain(f"{self.certs}/tls.crt", f"{self.certs}/tls.key")
        return context

    def get(self, key):
        """Returns a row's value as bytes, or None if there is no such row."""
        with _ignore("row-not-found"):
            return self._send(_Request("GET", row_path(key)))
        return None

    def put(self, key, value):
        """Stores bytes under a key, or a string as UTF-8."""
        self.call("PUT", row_path(key), value)

    def delete(self, key):
        self.call("DELETE", row_path(key))

    def txn(self, conditions, operations):
        """A failed condition is no error: see "succeeded" in the result."""
        return self.call("POST", "txn", {"if": list(map(_encode, conditions)), "then": list(map(_encode, operations))})

    def call(self, method, path, body=None, timeout=15):
        """Tries the nodes in turn for 30 s, and returns the answer's JSON. A write takes effect once."""
        answer = self._send(_Request(method, path, body, timeout))
        return json.loads(answer or "null")

    def open(self, method, path, body=None, timeout=15):
        """Like call, but returns the response unread."""
        return self._send(_Request(method, path, body, timeout, stream=True))

    def watch(self, prefix, after):
        """Yields the changes of each revision. Once it has begun, it resumes after an outage of any length."""
        return self._watch({"prefix": prefix, "after": after}, patience=30)

    def await_change(self, prefix, after):
        """Returns when a row with the prefix may have changed after a version."""
        with _ignore("compacted"):
            next(self.watch(prefix, after))

    @contextlib.contextmanager
    def session(self, ttl):
        """Yields a lease that a thread renews. The process exits if the lease is gone, or only a fifth of its TTL is left."""
        with contextlib.closing(_Session(self, ttl)) as session:
            yield session.lease

    @contextlib.contextmanager
    def lock(self, name, value="", ttl=15):
        """Waits for a lock, and yields a HeldLock. The process exits as in a session, or if the holder's row is deleted."""
        with contextlib.closing(_Session(self, ttl)) as session:
            key = name + "/" + session.lease.lstrip("0")
            created = self.txn([], [{"key": key, "value": value, "lease": session.lease}])["version"]

            def hold(version):
                while not self._await_delete(key, version):
                    version = self._await_turn(name, key, created)
                raise RuntimeError(f"the lock's row {key} was deleted")

            version = self._await_turn(name, key, created)
            session.time_left()  # the process may have been paused since that answer
            _start(session.guard, hold, version)
            yield HeldLock(_revision(created), {"key": key, "created": created})

    def _await_turn(self, name, key, created):
        """Returns a version at which a contender's row is the oldest. It watches only the row before its own."""
        read = {"then": [{"prefix": name + "/", "get": True, "keys_only": True, "limit": 10000}]}
        while True:
            answer = json.loads(self._retry(_Request("POST", "txn", read), math.inf))
            page = answer["results"][0]
            if page.get("more"):
                raise RuntimeError(f"lock {name} has too many contenders")
            rows = sorted(page.get("rows", []), key=lambda row: _revision(row["created"]))
            contenders = [(text_of(row, "key"), row["created"]) for row in rows]
            if (key, created) not in contenders:
                raise RuntimeError(f"the lock's row {key} was deleted")
            place = contenders.index((key, created))
            if place == 0:
                return answer["version"]
            self._await_delete(contenders[place - 1][0], answer["version"])

    def _await_delete(self, key, after):
        """Returns True when a row is deleted, or False if a compaction hides its changes."""
        with _ignore("compacted"):
            for changes in self._watch({"key": key, "after": after}, math.inf):
                if changes[0].get("deleted"):
                    return True
        return False

    def _watch(self, query, patience):
        delivered = -1
        while True:
            request = _Request("GET", query_path("changes", query), stream=True)
            with self._retry(request, patience) as response, contextlib.suppress(OSError, http.client.HTTPException):
                for line in response:
                    revision = json.loads(line) if line.endswith(b"\n") else {}
                    if revision.get("error", {}).get("code") == "compacted":
                        raise Refused(revision["error"])  # a proxy that has followed another cluster says so only here
                    if "version" not in revision:
                        break  # if the error is final, the next request gets it as its status
                    if _revision(revision["version"]) > delivered:
                        delivered = _revision(revision["version"])
                        query["after"] = revision["version"]
                        if revision["changes"]:
                            yield revision["changes"]
            patience = math.inf
            self.next_node(request.node)

    def _send(self, request):
        """Gives a write a key, so that it takes effect once, and a position, so that a copy which outlasts the key is refused."""
        if request.method in ("GET", "HEAD"):
            return self._retry(request)
        request.headers["Idempotency-Key"] = str(uuid.uuid4())
        position, read_at = self._position
        fresh = abs(time.time() - read_at) > 60  # this clock also runs while the machine sleeps
        if fresh:
            position = self._read_position()
        if position:
            request.headers["Tidal-Position"] = position
        try:
            return self._retry(request)
        except Refused as error:
            if error.code == "table-not-found":
                self._position = (None, 0)
                if not fresh and not request.in_doubt:  # the table may have been created again
                    return self._send(request)
            if request.in_doubt and error.code in ("other-cluster", "unauthorized", "forbidden", "disk-full", "table-full", "conflict"):
                raise ConnectionError(f"the outcome is unknown, and a retry was refused: {error}") from error
            raise

    def _read_position(self):
        read_at = time.time()
        request = _Request("GET", row_path("tidal-position"))  # any key will do
        with _ignore("row-not-found"):
            self._retry(request)
        self._position = (request.position, read_at)
        return request.position

    def _retry(self, request, patience=30):
        """Tries the nodes in turn until an answer is final, all of them reject this client, or the patience ends."""
        deadline = time.monotonic() + patience
        rejecting = set()
        for attempts, node in enumerate(itertools.cycle(self.nodes), 1):
            try:
                return self._attempt(node, request)
            except Exception as error:
                rejecting.discard(node)
                if _rejects(error):
                    rejecting.add(node)
                hopeless = rejecting == set(self.nodes) and attempts >= 5  # one address may be a load balancer
                if _is_final(error) or hopeless or time.monotonic() > deadline:
                    raise
            self.next_node(node, pause=min(attempts / 10, 1))
        raise ValueError("there is no endpoint")

    def next_node(self, failed=None, pause=0.1):
        """Lets later calls try a node last. The pause varies, so that the clients of that node do not all return at once."""
        failed = failed or self.nodes[0]
        self.nodes = sorted(self.nodes, key=lambda node: node == failed)
        time.sleep(random.uniform(pause / 2, pause))

    def _connect(self, node, timeout):
        """A frozen node makes no handshake, so that gets less time than the answer."""
        if self.certs:
            connection = http.client.HTTPSConnection(node, timeout=2, context=self.tls())
        else:
            connection = http.client.HTTPConnection(node, timeout=2)
        connection.connect()
        connection.sock.settimeout(timeout)
        return connection

    def _attempt(self, node, request):
        connection = self._connect(node, request.timeout)
        request.node = node
        request.in_doubt += 1
        connection.request(request.method, self.path + request.path, request.body, request.headers | self._cluster)
        response = connection.getresponse()
        request.position = response.getheader("Tidal-Position")
        cluster = response.getheader("Tidal-Cluster")
        if cluster and (response.status < 300 or request.position):
            own = self._cluster.setdefault("Tidal-Cluster", cluster)
            if cluster != own:  # the first calls of two threads have reached two clusters
                raise Refused({"code": "other-cluster", "detail": f"{node} belongs to cluster {cluster}, not {own}"})
        if response.status < 300:
            return response if request.stream else response.read()
        try:
            refusal = Refused(json.load(response))
        except (ValueError, KeyError, TypeError):  # as from a load balancer
            raise ConnectionError(f"{node} answered {response.status} {response.reason}") from None
        if response.status not in (500, 502, 504):
            request.in_doubt -= 1
        if response.status in (429, 500, 502, 503, 504) or refusal.code == "stale-owner":
            raise ConnectionError(str(refusal))
        raise refusal


class _Request:
    def __init__(self, method, path, body=None, timeout=15, stream=False):
        self.method, self.path, self.timeout, self.stream = method, path, timeout, stream
        if isinstance(body, dict):
            body = json.dumps(body)
        elif hasattr(body, "read"):  # a retry would find the file at its end
            body = body.read()
        self.body = _bytes(body)
        self.headers = {"Connection": "close"}
        self.in_doubt = 0  # the attempts that may have been applied
        self.node = None  # of the last attempt
        self.position = None  # in the last answer


class _Session:
    """A lease lasts at least its TTL from the time at which its last acknowledged renewal was sent."""

    def __init__(self, table, ttl):
        self.table = table
        self.closed = threading.Event()
        self.failure = "no node has answered"
        while True:
            self.renewed = time.monotonic()
            granted = table.call("POST", "leases", {"ttl": f"{ttl}s"})
            self.lease, self.ttl = granted["id"], granted["ttl_seconds"]
            if time.monotonic() - self.renewed < self.ttl / 2:  # a slower grant leaves no time for a renewal
                break
        _start(self.guard, self.keep)

    def time_left(self):
        left = self.renewed + self.ttl * 4 / 5 - time.monotonic()
        if left <= 0:
            raise TimeoutError(f"lease {self.lease} was not renewed in time: {self.failure}")
        return left

    def guard(self, task, *args):
        """Ends the process if the task fails, because Python cannot stop the threads that rely on the lease."""
        try:
            task(*args)
        except Exception as error:
            if not self.closed.is_set():
                try:
                    report = _start(print, "the session is lost:", error, file=sys.stderr, flush=True)
                    report.join(self.ttl / 20)  # stderr may be a full pipe
                finally:
                    os._exit(1)

    def keep(self):
        while not self.closed.wait(self.renewed + self.ttl / 3 - time.monotonic()):
            self.renew()

    def renew(self):
        """Asks another node after each tenth of the TTL, and takes the first success. Only other threads wait for the network."""
        answers = queue.SimpleQueue()
        nodes = itertools.cycle(self.table.nodes)
        while not self.closed.is_set():
            wait = min(self.time_left(), self.ttl / 10, 2)
            _start(self.ask, next(nodes), answers)
            with contextlib.suppress(queue.Empty):
                node, sent, error = answers.get(timeout=wait)
                if error is None:
                    self.renewed = sent
                    self.table.nodes = sorted(self.table.nodes, key=lambda other: other != node)
                    return
                if _is_final(error):
                    raise error
                self.failure = error
                time.sleep(min(self.time_left(), 0.1))

    def ask(self, node, answers):
        sent = time.monotonic()
        try:
            self.table._attempt(node, _Request("POST", f"leases/{self.lease}/renew"))
            answers.put((node, sent, None))
        except Exception as error:
            answers.put((node, sent, error))

    def close(self):
        """Revokes the lease. If that fails, the lease expires."""
        self.closed.set()
        patience = min(self.renewed + self.ttl - time.monotonic(), 30)
        with contextlib.suppress(Refused, OSError, http.client.HTTPException):
            self.table._retry(_Request("DELETE", f"leases/{self.lease}", timeout=2), patience)


def _rejects(error):
    """Tells whether a node and this client do not accept each other. Another node may."""
    if isinstance(error, Refused):
        return error.code in ("other-cluster", "unauthorized")
    return isinstance(error, ssl.SSLError) and any(word in str(error) for word in ("CERTIFICATE", "UNKNOWN_CA"))


def _is_final(error):
    return not isinstance(error, (OSError, http.client.HTTPException)) and not _rejects(error)


@contextlib.contextmanager
def _ignore(code):
    try:
        yield
    except Refused as error:
        if error.code != code:
            raise


def _start(task, *args, **kwargs):
    thread = threading.Thread(target=task, args=args, kwargs=kwargs, daemon=True)
    thread.start()
    return thread


def _revision(version):
    return int(version.split("-")[1], 16)


def _bytes(text):
    return text.encode(errors="surrogateescape") if isinstance(text, str) else text


def _encode(part):
    """Moves the key and the value of a condition or an operation to base64, unless they are ASCII text."""
    encoded = dict(part)
    for field in ("key", "value"):
        data = part.get(field)
        if isinstance(data, bytes) or (isinstance(data, str) and not data.isascii()):
            del encoded[field]
            encoded[field + "_base64"] = base64.b64encode(_bytes(data)).decode()
    return encoded
