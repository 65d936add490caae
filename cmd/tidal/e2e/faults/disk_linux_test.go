package faults_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// inject injects faults into a running node's fsyncs with strace, until end is called or the test ends.
func inject(t *testing.T, n *rig.Node, what string) (end func()) {
	t.Helper()
	rig.Need(t, "strace")
	end, err := strace(n, what)
	if err != nil {
		t.Skipf("strace may not make system calls fail here: %v", err)
	}
	t.Cleanup(end)
	return end
}

// strace is inject without a test. It ends with the node.
func strace(n *rig.Node, what string) (end func(), err error) {
	cmd := exec.Command("strace", "-f", "-o", "/dev/null", "-p", strconv.Itoa(n.Process.PID()), "-e", "trace=fsync,fdatasync", "-e", "inject="+what)
	cmd.SysProcAttr = harness.DieWithParent()
	said, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return func() {}, err
	}
	end = func() {
		// If the node exits meanwhile, strace may wait forever for its main thread, which the kernel
		// reports only after the other traced threads. Killing strace releases them.
		stuck := time.AfterFunc(2*time.Second, func() { _ = cmd.Process.Kill() })
		defer stuck.Stop()
		_ = cmd.Process.Signal(os.Interrupt) // it detaches
		_ = cmd.Wait()                       // an interrupted strace exits with an error
	}
	// The first line reports the attachment, or the kernel's refusal.
	line, err := bufio.NewReader(said).ReadString('\n')
	go func() { _, _ = io.Copy(io.Discard, said) }() // until strace ends
	if !strings.Contains(line, "attached") {
		end()
		return func() {}, fmt.Errorf("strace cannot attach: %w", errors.Join(errors.New(line), err))
	}
	return end, nil
}

// This test makes a running node's fsyncs fail. The node exits with code 3 and names the file and a
// remedy. On a healthy disk it restarts with all acknowledged writes.
func TestFailedFsyncExitsNodeAndLosesNothing(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Plain: true})
	n := c.Nodes[0]
	c.StartAll(t)
	c.CreateTables(t, 1)
	if a := c.Must(t, 0, http.MethodPut, "/v1/tables/t0/rows/before", "v", nil); a.Status/100 != 2 {
		t.Fatal(a)
	}
	end := inject(t, n, "fsync,fdatasync:error=EIO")
	go func() { _, _ = c.Call(0, http.MethodPut, "/v1/tables/t0/rows/after", "v", nil) }() // the request may fail
	select {
	case <-n.Process.Exited():
	case <-time.After(rig.Patience):
		t.Fatal("the node runs on without its disk")
	}
	end()
	if code := n.Process.State().ExitCode(); code != 3 {
		t.Errorf("exit status %d, want 3", code)
	}
	last := n.Tail(10)
	last = last[max(0, strings.LastIndex(last, "\ntidal: ")):] // other goroutines may log after the error
	for _, want := range []string{"tidal: the node cannot run: sync ", ".log at byte ", "input/output error", "hint: ", "tidal node replace n1"} {
		if !strings.Contains(last, want) {
			t.Errorf("the last log lines lack %q:\n%s", want, last)
		}
	}
	n.Start(t, "")
	c.Healthy(t, rig.Patience)
	if a := c.Must(t, 0, http.MethodGet, "/v1/tables/t0/rows/before", "", nil); string(a.Body) != "v" {
		t.Errorf("what was acknowledged is gone: %s", a)
	}
	t.Logf("its last words:\n%s", last)
}
