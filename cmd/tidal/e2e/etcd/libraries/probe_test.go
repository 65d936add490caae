package libraries_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"testing"

	"tidal/cmd/tidal/e2e/etcd/fleet"
	"tidal/cmd/tidal/e2e/harness"
)

const gatewayLibrary = "etcd3gw"

var libraries = []string{"python-etcd3", gatewayLibrary, "npm-etcd3"}

// probe is a running program of testdata.
type probe struct {
	cmd *exec.Cmd
	in  io.Closer
	out *bufio.Reader
}

func startProbe(t *testing.T, library, url, key string, files harness.Files) *probe {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "/usr/bin/python3", "testdata/probe.py", library, url, key) // Debian's has the libraries
	if library == "npm-etcd3" {
		cmd = exec.CommandContext(t.Context(), "node", "--no-deprecation", "testdata/probe.js", library, url, key)
	}
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "NODE_PATH=" + fleet.Tool(t, "node_modules"), "CA=" + files.CA, "CERT=" + files.Cert, "KEY=" + files.Key}
	cmd.Stderr, cmd.SysProcAttr = t.Output(), harness.DieWithParent()
	in, err := cmd.StdinPipe()
	fleet.Must(t, err)
	out, err := cmd.StdoutPipe()
	fleet.Must(t, err)
	fleet.Must(t, cmd.Start())
	p := &probe{cmd, in, bufio.NewReader(out)}
	if line, failed := p.out.ReadString('\n'); line != "ready\n" {
		t.Fatalf("%s at %s does not start: %q, %v", library, url, line, failed)
	}
	return p
}

// result holds a probe's observations. The writes are numbered.
type result struct {
	Calls        int      `json:"calls"`
	Errors       []string `json:"errors"`
	Acknowledged []int    `json:"acknowledged"`
	Seen         []int    `json:"seen"` // by the watch
	LeaseLost    bool     `json:"lease_lost"`
}

// finish returns the result of a probe whose input is closed.
func (p *probe) finish(t *testing.T) (r result) {
	t.Helper()
	fleet.Must(t, json.NewDecoder(p.out).Decode(&r))
	fleet.Must(t, p.cmd.Wait())
	return r
}

func (r result) flawless() bool {
	return len(r.Errors) == 0 && !r.LeaseLost && len(r.Seen) > 0 && slices.Equal(r.Seen, r.Acknowledged)
}

func (r result) String() string {
	text := fmt.Sprintf("%d of %d", len(r.Errors), r.Calls)
	if len(slices.Compact(slices.Clone(r.Seen))) < len(r.Seen) {
		text += ", a write applied twice"
	}
	if slices.ContainsFunc(r.Acknowledged, func(n int) bool { return !slices.Contains(r.Seen, n) }) {
		text += ", watch lost"
	}
	if r.LeaseLost {
		text += ", lease lost"
	}
	return text
}
