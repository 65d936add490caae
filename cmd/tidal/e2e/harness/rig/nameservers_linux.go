package rig

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
)

// ownMountsVariable marks the process that InOwnMounts has started.
const ownMountsVariable = "TIDAL_TEST_OWN_MOUNTS"

// InOwnMounts runs a top-level test in a second process with a mount namespace of its own, in which
// it may replace files of the system. It calls test only there.
func InOwnMounts(t *testing.T, test func()) {
	t.Helper()
	NeedRoot(t)
	if os.Getenv(ownMountsVariable) != "" {
		test()
		return
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), ownMountsVariable+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	out, err := cmd.CombinedOutput()
	t.Logf("the second process:\n%s", out)
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(out, []byte("--- SKIP")) {
		t.Skip("needs what the second process has named")
	}
}

// StartNameservers runs two nameservers for the nodes' names, and puts them into /etc/resolv.conf.
// After silenceFirst, each lookup takes the resolver's usual 5 s. It needs InOwnMounts.
func (c *Cluster) StartNameservers(t *testing.T) (silenceFirst func()) {
	t.Helper()
	if os.Getenv(ownMountsVariable) == "" {
		t.Fatal("this would replace the machine's own nameservers")
	}
	addresses := []string{strings.TrimSuffix(c.Net.outside, "254") + "253", c.Net.outside}
	c.Net.ip(t, "", "addr add %s/24 dev %s", addresses[0], c.Net.bridge)
	var silent [2]atomic.Bool
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	var conf []byte
	for i, address := range addresses {
		socket, err := net.ListenPacket("udp", net.JoinHostPort(address, "53"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { socket.Close() })
		serving.Go(func() { c.serveNames(socket, &silent[i]) })
		conf = fmt.Appendf(conf, "nameserver %s\n", address)
	}
	file := filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(file, conf, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Run("mount", "--bind", file, "/etc/resolv.conf"); err != nil {
		t.Fatal(err)
	}
	return func() { silent[0].Store(true) }
}

func (c *Cluster) serveNames(socket net.PacketConn, silent *atomic.Bool) {
	query := make([]byte, 1500)
	for {
		n, from, err := socket.ReadFrom(query)
		if err != nil {
			return
		}
		if n > 2 && !silent.Load() {
			socket.WriteTo(c.answerName(query[:n]), from)
		}
	}
}

// answerName answers a query for a node's name in the format of RFC 1035. It returns nil for others.
func (c *Cluster) answerName(query []byte) []byte {
	const (
		header   = "\x85\x80\x00\x01\x00%c\x00\x00\x00\x00" // a success with one question, and so many records
		typeA    = "\x00\x01\x00\x01"
		typeAAAA = "\x00\x1c\x00\x01"
		record   = "\xc0\x0c" + typeA + "\x00\x00\x00\x05\x00\x04" // the question's name has, for 5 s, these 4 bytes
	)
	id := slices.Clone(query[:2])
	for i, n := range c.Nodes {
		var name []byte
		for label := range strings.SplitSeq(n.Name+".", ".") {
			name = fmt.Appendf(name, "%c%s", len(label), label)
		}
		if question := string(name) + typeA; strings.Contains(string(query), question) {
			ip := netip.MustParseAddr(c.Net.Address(i)).AsSlice()
			return fmt.Appendf(id, header+"%s%s%s", 1, question, record, ip)
		}
		if question := string(name) + typeAAAA; strings.Contains(string(query), question) {
			return fmt.Appendf(id, header+"%s", 0, question)
		}
	}
	return nil
}
