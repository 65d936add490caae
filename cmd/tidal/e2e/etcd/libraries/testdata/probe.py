"""A writer that never retries, a watch and a lease of 5 s. Usage: probe.py python-etcd3|etcd3gw URL KEY.

It prints "ready", runs until its input ends, and prints its result as JSON. CA, CERT and KEY name the files for https.
"""
import json
import os
import sys
import threading
import time
import urllib.parse

library, url, key = sys.argv[1], urllib.parse.urlsplit(sys.argv[2]), sys.argv[3]
options = {"host": url.hostname, "port": url.port, "timeout": 15}
if url.scheme == "https":
    options.update(ca_cert=os.environ["CA"], cert_cert=os.environ["CERT"], cert_key=os.environ["KEY"])
result = {"calls": 0, "errors": [], "acknowledged": [], "seen": [], "lease_lost": False}
ended = threading.Event()


def spawn(f):
    threading.Thread(target=f, daemon=True).start()


def attempt(f):
    result["calls"] += 1
    try:
        f()
        return True
    except Exception as e:
        result["errors"].append(type(e).__name__)
        return False


if library == "python-etcd3":
    import etcd3

    client = etcd3.client(**options)
    client.add_watch_callback(key, lambda r: result["seen"].extend(int(e.value) for e in getattr(r, "events", [])))
else:
    from etcd3gw.client import Etcd3Client

    client = Etcd3Client(protocol=url.scheme, api_path="/v3/", **dict(options, timeout=None))  # a timeout would end an idle watch
    client.session.trust_env = False
    events, _ = client.watch(key)
    spawn(lambda: [result["seen"].append(int(e["kv"]["value"])) for e in events])
lease = client.lease(5)
client.put(key + "/held", "x", lease=lease)


def renew():
    while not ended.wait(5 / 3):
        attempt(lease.refresh)


spawn(renew)
spawn(lambda: (sys.stdin.read(), ended.set()))
print("ready", flush=True)
n = 0
while not ended.wait(0.05):
    n += 1
    if attempt(lambda: client.put(key, str(n))):
        result["acknowledged"].append(n)
try:
    held = client.get(key + "/held")
    result["lease_lost"] = not (held and held[0])
except Exception:
    result["lease_lost"] = True
deadline = time.monotonic() + 3
while result["seen"][-1:] != result["acknowledged"][-1:] and time.monotonic() < deadline:
    time.sleep(0.05)
print(json.dumps(result), flush=True)
os._exit(0)  # the libraries' threads do not end
