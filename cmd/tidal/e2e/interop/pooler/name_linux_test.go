package pooler_test

// This file stands in for Consul, which answers for one name with the address of the primary.

import (
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/node/kit/sleep"
)

const (
	nameOfPrimary = "primary.prod.test"

	// nameInterval is the time between two health checks, after which the name follows the primary.
	nameInterval = time.Second
)

// nameServerProgram takes its own address, and the file that has the address for every name.
const nameServerProgram = `import pathlib, socket, struct, sys

HEADER_SIZE, TYPE_A, CLASS_IN, AUTHORITATIVE_ANSWER, POINTER_TO_QUESTION = 12, 1, 1, 0x8580, 0xC00C

listener = socket.socket(type=socket.SOCK_DGRAM)
listener.bind((sys.argv[1], 53))

while True:
    request, sender = listener.recvfrom(4096)
    end_of_name = request.index(b"\0", HEADER_SIZE) + 1
    (wanted_type,) = struct.unpack_from("!H", request, end_of_name)

    record = b""
    if wanted_type == TYPE_A:
        record = struct.pack("!HHHIH", POINTER_TO_QUESTION, TYPE_A, CLASS_IN, 0, 4)
        record += socket.inet_aton(pathlib.Path(sys.argv[2]).read_text())

    header = request[:2] + struct.pack("!5H", AUTHORITATIVE_ANSWER, 1, 1 if record else 0, 0, 0)
    listener.sendto(header + request[HEADER_SIZE : end_of_name + 4] + record, sender)
`

// resolverScript takes a file that replaces resolv.conf on one machine. That may be a link into the machine's empty /run.
const resolverScript = `set -e
path=$(realpath -m /etc/resolv.conf)
case $path in /run/*) install -D /dev/null "$path" ;; esac
mount --bind "$1" "$path"
`

// startNameOfPrimary returns a name that follows the primary until the test ends. Only one machine can resolve it.
func (l *laboratory) startNameOfPrimary(t *testing.T, client *machine) string {
	t.Helper()
	server := l.balancerMachine

	addressPath := server.path("address-of-primary")
	foreign.WriteFile(t, addressPath, l.leader(t).host, 0o644)
	server.startService(t, "names", foreign.Tool(t, "python3"), "-c", nameServerProgram, server.host, addressPath)

	foreign.WriteFile(t, client.path("resolv.conf"), fmt.Sprintf("nameserver %s\n", server.host), 0o644)
	client.mustRun(t, "sh", "-c", resolverScript, "sh", client.path("resolv.conf"))

	var checker sync.WaitGroup
	t.Cleanup(checker.Wait)
	checker.Go(func() {
		for sleep.For(t.Context(), nameInterval) {
			if err := l.publishPrimary(addressPath); err != nil {
				t.Error(err)
				return
			}
		}
	})

	awaitSlowly(t, func() error { return client.run("getent", "ahosts", nameOfPrimary) })
	return nameOfPrimary
}

// publishPrimary keeps the former address while no node is the primary.
func (l *laboratory) publishPrimary(addressPath string) error {
	for _, node := range l.nodes {
		if _, err := askPatroni(node, "/primary"); err != nil {
			continue
		}

		if err := os.WriteFile(addressPath+".new", []byte(node.host), 0o600); err != nil {
			return err
		}
		return os.Rename(addressPath+".new", addressPath)
	}

	return nil
}
