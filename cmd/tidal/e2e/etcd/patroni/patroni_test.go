package patroni_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tidal/cmd/tidal/e2e/etcd/fleet"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
)

const leaderKey = "/service/test/leader"

type member struct {
	*fleet.Process

	api string
}

func TestPrimaryStaysThroughRolls(t *testing.T) {
	cluster := fleet.StartTidal(t, fleet.MutualTLS)
	etcd := cluster.Client(cluster.URLs()...)
	first := start(t, cluster, "first")
	first.awaitRole(t, "primary")
	second := start(t, cluster, "second")
	second.awaitRole(t, "replica")
	before := leader(t, etcd)

	cluster.RollInPlace()
	cluster.RollBySIGTERM()
	cluster.Renew()

	first.awaitRole(t, "primary")
	second.awaitRole(t, "replica")
	if after := leader(t, etcd); after != before {
		t.Errorf("the leader key was %s, and is %s", before, after)
	}
	log, err := os.ReadFile(first.Log)
	fleet.Must(t, err)
	if strings.Contains(strings.ToLower(string(log)), "demot") {
		t.Error("the primary was demoted")
	}

	// The control: Patroni does act on what tidal tells it.
	first.Stop(syscall.SIGTERM)
	second.awaitRole(t, "primary")
}

// leader describes the leader key. It changes if the key was ever lost or written again.
func leader(t *testing.T, etcd *clientv3.Client) string {
	t.Helper()
	got, err := etcd.Get(t.Context(), leaderKey)
	fleet.Must(t, err)
	if len(got.Kvs) != 1 {
		t.Fatal("there is no leader key")
	}
	return fmt.Sprintf("%s, with lease %x at revision %d", got.Kvs[0].Value, got.Kvs[0].Lease, got.Kvs[0].ModRevision)
}

func start(t *testing.T, cluster *fleet.Tidal, name string) member {
	t.Helper()
	programs, err := filepath.Glob("/usr/lib/postgresql/*/bin")
	if err != nil || len(programs) == 0 {
		t.Skip("needs PostgreSQL, which is not installed")
	}
	dir, api, files := fleet.Folder(t), fleet.Address(t), cluster.ClientFiles()
	own := func(path string) string {
		content, err := os.ReadFile(path)
		fleet.Must(t, err)
		path = filepath.Join(dir, filepath.Base(path))
		fleet.Must(t, os.WriteFile(path, content, 0o600))
		return path
	}
	node := serverconfig.Patroni{
		Scope:    "test",
		Name:     name,
		Home:     dir,
		Programs: programs[0],
		Store: serverconfig.Section{
			"protocol": "https", "hosts": strings.Join(cluster.Addresses(), ","),
			"cacert": own(files.CA), "cert": own(files.Cert), "key": own(files.Key),
		},
		APIAddress:      api,
		PostgresAddress: fleet.Address(t),
		SocketDir:       dir,
		Superuser:       serverconfig.Section{"username": "postgres"},
		Replicator:      serverconfig.Section{"username": "replicator", "password": "test"},
		Shared:          serverconfig.Section{"ttl": 20, "loop_wait": 2, "retry_timeout": 5}, // Patroni allows no shorter TTL.
		InitdbOptions:   []serverconfig.Section{{"auth": "trust"}},
		InParameters:    serverconfig.Section{"shared_buffers": "16MB"},
	}
	path := filepath.Join(dir, "patroni.yaml")
	fleet.Must(t, os.WriteFile(path, []byte(node.File(t)), 0o600))
	p := fleet.NewProcess(t, dir, name, "patroni", path)
	p.User = unprivileged(t, dir)
	p.Start()
	t.Cleanup(func() { p.Stop(syscall.SIGTERM) }) // a killed Patroni leaves PostgreSQL running
	return member{p, "http://" + api}
}

// unprivileged gives the folder to the user nobody and returns it, if the test runs as root. PostgreSQL refuses root.
func unprivileged(t *testing.T, dir string) *syscall.Credential {
	t.Helper()
	if os.Geteuid() != 0 {
		return nil
	}
	nobody, err := user.Lookup("nobody")
	fleet.Must(t, err)
	uid, err := strconv.Atoi(nobody.Uid)
	fleet.Must(t, err)
	gid, err := strconv.Atoi(nobody.Gid)
	fleet.Must(t, err)
	fleet.Must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Chown(path, uid, gid)
	}))
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
}

// awaitRole waits until the member's health check for a role passes.
func (m member) awaitRole(t *testing.T, role string) {
	t.Helper()
	m.Await("the role "+role, func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, m.api+"/"+role, nil)
		if err != nil {
			return err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		var status struct{ State, Role string }
		if err = json.NewDecoder(resp.Body).Decode(&status); err == nil && resp.StatusCode != http.StatusOK {
			err = fmt.Errorf("it is %s as %s", status.State, status.Role)
		}
		return err
	})
}
