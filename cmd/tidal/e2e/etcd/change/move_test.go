package change_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/etcd/fleet"
)

const movedObjects = 5000

// objects has the ConfigMaps and Events of an API server by their uids.
type objects map[string]storedObject

type storedObject struct{ resourceVersion, rest string }

// list reads all objects.
func (s apiServer) list(t *testing.T) objects {
	t.Helper()
	all := objects{}
	for _, path := range []string{configMaps, events} {
		body, err := s.open(t.Context(), http.MethodGet, path, "")
		fleet.Must(t, err)
		var list struct{ Items []json.RawMessage }
		fleet.Must(t, json.NewDecoder(body).Decode(&list))
		fleet.Must(t, body.Close())
		for _, item := range list.Items {
			var o struct {
				Metadata struct{ UID, ResourceVersion string }
			}
			fleet.Must(t, json.Unmarshal(item, &o))
			version := o.Metadata.ResourceVersion
			all[o.Metadata.UID] = storedObject{version, strings.Replace(string(item), `"resourceVersion":"`+version+`"`, "", 1)}
		}
	}
	return all
}

// events is the path of the objects that kube-apiserver stores with leases.
const events = "/api/v1/namespaces/default/events"

// fill creates n objects of about 1 KB, of which every tenth is an Event.
func (s apiServer) fill(t *testing.T, prefix string, n int) {
	t.Helper()
	const writers = 16
	var wg sync.WaitGroup
	for w := range writers {
		wg.Go(func() {
			for i := w; i < n && !t.Failed(); i += writers {
				path, fields := configMaps, fmt.Sprintf(`"data":{"text":"%0900d"}`, i)
				if i%10 == 0 {
					path, fields = events, fmt.Sprintf(`"involvedObject":{"namespace":"default"},"message":"%0900d"`, i)
				}
				if err := s.call(t.Context(), http.MethodPost, path, fmt.Sprintf(`{"metadata":{"name":"%s-%d"},%s}`, prefix, i, fields), nil); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

// mover is a running tidal etcd import or export.
type mover struct {
	cmd    *exec.Cmd
	stdin  io.Writer
	stderr *bufio.Scanner
	stdout strings.Builder
}

// startMover runs the command until it asks for the switch.
func startMover(t *testing.T, tidal *fleet.Tidal, etcd *fleet.Etcd, direction, urlFlag string) *mover {
	t.Helper()
	admin, files := filepath.Join(tidal.Dir, "certs", "clients", "admin"), etcd.ClientFiles()
	m := &mover{cmd: exec.CommandContext(t.Context(), fleet.Binary(t), "etcd", direction, "--table", "etcd",
		urlFlag, strings.Join(etcd.URLs(), ","), "--etcd-cacert", files.CA, "--etcd-cert", files.Cert, "--etcd-key", files.Key,
		"--endpoint", tidal.URLs()[0], "--ca", tidal.ClientFiles().CA, "--cert", filepath.Join(admin, "tls.crt"), "--key", filepath.Join(admin, "tls.key"),
	)}
	stdin, err := m.cmd.StdinPipe()
	fleet.Must(t, err)
	stderr, err := m.cmd.StderrPipe()
	fleet.Must(t, err)
	m.stdin, m.stderr, m.cmd.Stdout = stdin, bufio.NewScanner(stderr), &m.stdout
	fleet.Must(t, m.cmd.Start())
	for m.stderr.Scan() {
		t.Log(m.stderr.Text())
		if strings.Contains(m.stderr.Text(), "Type switch") {
			return m
		}
	}
	t.Fatalf("tidal etcd %s has ended: %v", direction, m.cmd.Wait())
	return nil
}

// finish confirms the switch, and waits for the end.
func (m *mover) finish(t *testing.T) {
	t.Helper()
	_, err := io.WriteString(m.stdin, "switch\n")
	fleet.Must(t, err)
	for m.stderr.Scan() {
		t.Log(m.stderr.Text())
	}
	fleet.Must(t, m.cmd.Wait())
	t.Log("\n" + m.stdout.String())
}

// bumpRevision restarts an etcd of one member from its own snapshot at a higher revision, as the manual describes.
func bumpRevision(t *testing.T, etcd *fleet.Etcd) {
	t.Helper()
	snapshot, files, member := filepath.Join(etcd.Dir, "empty.db"), etcd.ClientFiles(), etcd.Process("a")
	fleet.Run(t, fleet.Tool(t, "etcdctl"), "snapshot", "save", snapshot, "--endpoints", etcd.URLs()[0], "--cacert", files.CA, "--cert", files.Cert, "--key", files.Key)
	member.Stop(syscall.SIGTERM)
	fleet.Must(t, os.RemoveAll(filepath.Join(etcd.Dir, "a")))
	restore := []string{fleet.Tool(t, "etcdutl"), "snapshot", "restore", snapshot, "--bump-revision", "1000000000", "--mark-compacted"}
	for _, flag := range []string{"--name", "--data-dir", "--initial-cluster", "--initial-advertise-peer-urls"} {
		restore = append(restore, flag, member.Args[slices.Index(member.Args, flag)+1])
	}
	fleet.Run(t, restore...)
	member.Start()
	client := etcd.Client(etcd.URLs()...)
	fleet.Await(t, "the restored etcd", func(ctx context.Context) error {
		_, err := client.Get(ctx, "health")
		return err
	})
}

// Each subtest has an API server of its own, which is killed at its end.
func TestAPIServerMovesToTidalAndBack(t *testing.T) {
	source, tidal, target := fleet.StartEtcd(t, fleet.MutualTLS, 1), fleet.StartTidal(t, fleet.MutualTLS), fleet.StartEtcd(t, fleet.MutualTLS, 1)
	bumpRevision(t, target)
	var want objects
	var running *mover
	var stopped time.Time
	stage := func(name string, site *fleet.Site, same func(a, b storedObject) bool, work func(*testing.T, apiServer)) {
		if running != nil {
			running.finish(t)
		}
		ready := time.Now()
		if !t.Run(name, func(t *testing.T) {
			s := startAPIServer(t, site)
			if want != nil {
				t.Logf("the outage took %.1f s: %.1f s for the switch, and %.1f s for the start of kube-apiserver",
					time.Since(stopped).Seconds(), ready.Sub(stopped).Seconds(), time.Since(ready).Seconds())
				if got := s.list(t); !maps.EqualFunc(want, got, same) {
					t.Fatalf("%d objects differ from the %d before the move", len(got), len(want))
				}
			}
			work(t, s)
			want, stopped = s.list(t), time.Now()
			t.Logf("%d objects", len(want))
			if len(want) < movedObjects {
				t.Errorf("want at least %d", movedObjects)
			}
		}) {
			t.FailNow()
		}
	}
	stage("on etcd", source.Site, nil, func(own *testing.T, s apiServer) { //nolint:thelper // t outlives the subtest
		s.fill(own, "copied", movedObjects-500)
		running = startMover(t, tidal, source, "import", "--from")
		s.fill(own, "followed", 500)
		fleet.Must(own, s.call(own.Context(), http.MethodDelete, configMaps+"/copied-1", "", nil))
		fleet.Must(own, s.create(own.Context(), "last"))
	})
	stage("on tidal", tidal.Site, func(a, b storedObject) bool { return a == b }, func(own *testing.T, s apiServer) { //nolint:thelper // likewise
		s.fill(own, "tidal", 20)
		running = startMover(t, tidal, target, "export", "--to")
	})
	newer := func(a, b storedObject) bool {
		return a.rest == b.rest && len(b.resourceVersion) > len(a.resourceVersion)
	}
	stage("on etcd again", target.Site, newer, func(own *testing.T, s apiServer) { s.fill(own, "back", 20) }) //nolint:thelper // likewise
}
