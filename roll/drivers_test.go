package roll_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/remote"
)

func TestExecRunsCommandOnlyUnderValidClaim(t *testing.T) {
	s := newFakeCluster()
	out := filepath.Join(t.TempDir(), "out")
	d := &roll.Exec{Command: "echo {node} {host} {address} $TIDAL_ROLL > " + out, Cluster: s, Limit: time.Minute}
	n := clusterview.Node{ID: "a", Address: "https://it.example:8433", Incarnation: "a.1.00000001"}
	if err := d.Restart(t.Context(), n, roll.Hold{Roll: 7, Epoch: 1}); err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(out); err != nil || string(b) != "a it.example https://it.example:8433 7\n" {
		t.Errorf("%q, %v", b, err)
	}
	if !s.claimed["a"] {
		t.Error("the claim was not renewed before the command")
	}
	// A stale epoch runs nothing.
	if err := os.Remove(out); err != nil {
		t.Fatal(err)
	}
	if err := d.Restart(t.Context(), n, roll.Hold{Roll: 7, Epoch: 9}); api.CodeOf(err) != api.CodeStaleEpoch {
		t.Errorf("a stale epoch: %v", err)
	}
	if _, err := os.Stat(out); err == nil {
		t.Error("the command ran for a stale epoch")
	}
	// Nor does a claim that had run out: the node has taken a table since.
	late := &roll.Exec{Command: d.Command, Cluster: owning{s}, Limit: d.Limit}
	if err := late.Restart(t.Context(), n, roll.Hold{Roll: 7, Epoch: 1}); api.CodeOf(err) != api.CodeClaimed {
		t.Errorf("a claim that had run out: %v", err)
	}
	if _, err := os.Stat(out); err == nil {
		t.Error("the command ran for a node that owns tables")
	}
	d.Command = "echo no such unit; exit 5"
	failed, ok := errors.AsType[*remote.CommandError](d.Restart(t.Context(), n, roll.Hold{Epoch: 1}))
	if !ok || !strings.Contains(failed.Error(), "exit status 5: no such unit") {
		t.Errorf("a command that fails: %v", failed)
	}
	// A running command finishes despite a takeover.
	taken, take := context.WithCancel(t.Context())
	d.Command = "echo begun > " + out + "; while test -f " + out + "; do sleep 0.05; done; sleep 0.3; echo ended > " + out
	ended := make(chan error, 1)
	go func() { ended <- d.Restart(taken, n, roll.Hold{Epoch: 1}) }()
	for len(ended) == 0 && !fileExists(out) {
		<-time.After(10 * time.Millisecond)
	}
	take()
	if err := os.Remove(out); err != nil {
		t.Error(err)
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if b, err := os.ReadFile(out); err != nil || string(b) != "ended\n" {
		t.Errorf("%q, %v", b, err)
	}
	d.Command, d.Limit = "sleep 600", 100*time.Millisecond
	began := time.Now()
	if err := d.Restart(t.Context(), n, roll.Hold{Epoch: 1}); err == nil || time.Since(began) > 2*time.Minute {
		t.Errorf("a command without end: %v after %v", err, time.Since(began))
	}
	if got := roll.Preset("systemd-ssh"); !strings.Contains(got, "{host}") || roll.Preset("x") != "x" {
		t.Errorf("the preset is %q", got)
	}
}

// owning is a fakeCluster whose nodes own a table when they are drained.
type owning struct{ *fakeCluster }

func (owning) Drain(context.Context, string, roll.Hold) (int, error) { return 1, nil }

// A placeholder accepts only values that stay one word in a local and a remote shell.
func TestPlaceholdersAcceptOnlySingleShellWords(t *testing.T) {
	out := filepath.Join(t.TempDir(), "out")
	d := &roll.Exec{Command: "sh -c 'echo {node} {host} {label} {address}' > " + out, Cluster: newFakeCluster(), Limit: 10 * time.Second}
	n := clusterview.Node{ID: "a", Address: "https://m1.vm.app.internal:8433"}
	if err := d.Restart(t.Context(), n, roll.Hold{}); err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(out); err != nil || string(b) != "a m1.vm.app.internal m1 https://m1.vm.app.internal:8433\n" {
		t.Errorf("%q, %v", b, err)
	}
	n.Address = "https://[fd00:7::1]:8433"
	d.Command = `echo "x-{node}" 'y-{host}' {label}-z "{address}" {address} > ` + out
	if err := d.Restart(t.Context(), n, roll.Hold{}); err != nil {
		t.Errorf("an IPv6 address: %v", err)
	}
	if b, err := os.ReadFile(out); err != nil || string(b) != "x-a y-fd00:7::1 fd00:7::1-z https://[fd00:7::1]:8433 https://[fd00:7::1]:8433\n" {
		t.Errorf("in quotes and without: %q, %v", b, err)
	}
	if err := os.Remove(out); err != nil {
		t.Fatal(err)
	}
	for _, bad := range []clusterview.Node{
		{ID: "a", Address: "https://-oProxyCommand=x:8433"},
		{ID: "a", Address: "https://a;reboot"},
		{ID: "a", Address: "https://it's.example"},
		{ID: "a", Address: "$(reboot)"},
		{ID: "a b", Address: "https://a"},
		{ID: "a", Address: ""},
		{ID: "a", Address: "https://a/x?y&z"},
	} {
		if err := d.Restart(t.Context(), bad, roll.Hold{}); err == nil {
			t.Errorf("%+v gets into a command", bad)
		}
	}
	if _, err := os.Stat(out); err == nil {
		t.Error("a command was run")
	}
}

// The preset calls the API with the token and the machine's id, and fails
// without a 2xx.
func TestFlyPresetCallsAPIAndNeedsSuccess(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("needs curl, which is not installed")
	}
	got := make(chan string, 2)
	var asked atomic.Int64
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		got <- r.Method + " " + r.URL.Path + " " + r.Header.Get("Authorization")
		if asked.Add(1) > 1 {
			w.WriteHeader(http.StatusConflict)
		}
	}))
	defer srv.Close()
	t.Setenv("FLY_API_HOSTNAME", srv.URL)
	t.Setenv("FLY_API_TOKEN", "t k")
	t.Setenv("FLY_APP_NAME", "app")
	d := &roll.Exec{Preset: "fly-machines", Command: roll.Preset("fly-machines"), Cluster: newFakeCluster(), Limit: 30 * time.Second}
	n := clusterview.Node{ID: "a", Address: "https://148e.vm.app.internal:8433"}
	if err := d.Restart(t.Context(), n, roll.Hold{}); err != nil {
		t.Fatal(err)
	}
	if call := <-got; call != "POST /v1/apps/app/machines/148e/restart Bearer t k" {
		t.Errorf("asked was %s", call)
	}
	if err := d.Restart(t.Context(), n, roll.Hold{}); err == nil || !strings.Contains(err.Error(), "409") {
		t.Errorf("a conflict: %v", err)
	}
}

// failing is a driver whose command fails, whatever the node does.
type failing struct{ *fakeCluster }

func (f failing) Restart(ctx context.Context, n clusterview.Node, h roll.Hold) error {
	if err := f.fakeCluster.Restart(ctx, n, h); err != nil {
		return err
	}
	return &remote.CommandError{Command: "ssh", Output: "broken pipe", Err: errors.New("exit status 255")}
}

func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
