package backup_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/backup/bucket"
)

// archiveSite is the storage of an archive, with its key.
type archiveSite struct {
	program        string // of its commands; "": that of the cluster
	c              *rig.Cluster
	location       string
	env            map[string]string
	key, recipient string
	setDown        func(down bool)
}

// newArchiveSite returns a bucket of SeaweedFS in the long tiers, and otherwise a directory.
func newArchiveSite(t *testing.T, c *rig.Cluster) *archiveSite {
	t.Helper()
	s := &archiveSite{c: c, key: filepath.Join(c.Dir, "backup.key")}
	out, err := c.Command(t, "backup", "keygen", s.key).Output()
	succeed(t, err)
	s.recipient = strings.TrimSpace(string(out))
	if !tier.Is(t, tier.Smoke) {
		s.startSeaweed(t)
		return s
	}
	s.location = filepath.Join(c.Dir, "archive")
	folder := t.TempDir()
	s.setDown = func(down bool) {
		target, link := folder, s.location+".new"
		if down {
			target = s.key
		}
		succeed(t, os.Symlink(target, link))
		succeed(t, os.Rename(link, s.location))
	}
	s.setDown(false)
	return s
}

// startSeaweed starts an S3 server that checks signatures. Clients reach it through a proxy that can be cut.
func (s *archiveSite) startSeaweed(t *testing.T) {
	t.Helper()
	dir, addresses := t.TempDir(), rig.FreePorts(t, 9)
	identities := filepath.Join(dir, "s3.json")
	succeed(t, os.WriteFile(identities, []byte(`{"identities":[{"name":"test","credentials":[{"accessKey":"id","secretKey":"secret"}],"actions":["Admin","Read","Write","List"]}]}`), 0o600))
	args := []string{
		"server", "-dir=" + dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.volumeSizeLimitMB=2000", "-volume.max=100",
		"-s3", "-s3.config=" + identities, "-s3.port.iceberg=0",
	}
	for i, flag := range []string{"s3.port", "s3.port.grpc", "master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc"} {
		_, port, _ := net.SplitHostPort(addresses[i])
		args = append(args, "-"+flag+"="+port)
	}
	rig.LaunchForeign(t, rig.Foreign(t, "weed"), args...)
	link := rig.NewProxy(t, addresses[8], addresses[0], 0)
	s.location, s.env = "s3://backups/prod", map[string]string{"AWS_ENDPOINT_URL": "http://" + link.Addr(), "AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
	s.setDown = func(down bool) { link.Set(map[bool]rig.ProxyMode{false: rig.ProxyPass, true: rig.ProxyCut}[down]) }
	rig.Eventually(t, 2*time.Minute, func() error { return makeBucket(t.Context(), link.Addr(), "backups") })
}

func (s *archiveSite) store(t *testing.T) bucket.Store {
	t.Helper()
	store, err := bucket.Open(s.location, bucket.Options{Env: func(name string) (string, bool) { return s.env[name], s.env[name] != "" }})
	succeed(t, err)
	return store
}

// command returns `tidal backup` with the credentials of the bucket.
func (s *archiveSite) command(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	cmd := s.c.Command(t, append([]string{"backup"}, args...)...)
	cmd.Path = cmp.Or(s.program, cmd.Path)
	for name, value := range s.env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	return cmd
}

func (s *archiveSite) restore(t *testing.T, flags ...string) *exec.Cmd {
	t.Helper()
	return s.command(t, s.c.AsAdmin(append([]string{"restore", s.location, "--identity", s.key, "-o", "json"}, flags...)...)...)
}

// expectCode runs a command, and returns its output.
func expectCode(t *testing.T, want int, cmd *exec.Cmd) string {
	t.Helper()
	out, _ := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != want {
		t.Fatalf("%s: %s, want exit code %d\n%s", cmd, cmd.ProcessState, want, out)
	}
	return string(out)
}

// archiver is a running `tidal backup run`.
type archiver struct {
	*harness.Process

	metrics string // URL
}

// startArchiver returns once the first base is stored.
func (s *archiveSite) startArchiver(t *testing.T, flags ...string) archiver {
	t.Helper()
	address := rig.FreePorts(t, 1)[0]
	log := filepath.Join(s.c.Dir, "archiver-"+strings.TrimPrefix(address, "127.0.0.1:")+".log")
	args := append([]string{"run", s.location, "--recipient", s.recipient, "--metrics-listen", address}, flags...)
	process, err := harness.Start(s.command(t, s.c.AsAdmin(args...)...), log)
	succeed(t, err)
	t.Cleanup(func() {
		process.Kill()
		if t.Failed() {
			t.Logf("%s:\n%s", log, harness.Tail(log, 30))
		}
	})
	a := archiver{process, "http://" + address + "/metrics"}
	a.awaitStored(t, time.Unix(1, 0))
	return a
}

// awaitStored waits until the archiver's metric has passed a time.
func (a archiver) awaitStored(t *testing.T, at time.Time) {
	t.Helper()
	rig.Eventually(t, 10*time.Minute, func() error {
		if !a.Running() {
			t.Fatalf("the archiver has ended: %s", a.State())
		}
		stored, err := a.stored(t.Context())
		if err == nil && stored.Before(at) {
			err = fmt.Errorf("the archive reaches only %s", stored)
		}
		return err
	})
}

func (a archiver) stop(t *testing.T) {
	t.Helper()
	succeed(t, a.Stop(syscall.SIGTERM, time.Minute))
	if !a.State().Success() {
		t.Fatalf("the archiver has ended with %s", a.State())
	}
}

func (a archiver) stored(ctx context.Context) (time.Time, error) {
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, a.metrics, nil)
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return time.Time{}, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	_, rest, _ := strings.Cut(string(body), "\ntidal_archive_stored_timestamp_seconds ")
	var seconds float64
	_, unread := fmt.Sscan(rest, &seconds)
	return time.UnixMilli(int64(seconds * 1000)), errors.Join(err, unread)
}

// makeBucket creates a bucket, and waits until it takes objects.
func makeBucket(ctx context.Context, address, name string) error {
	s3, err := minio.New(address, &minio.Options{Creds: credentials.NewStaticV4("id", "secret", ""), Region: "us-east-1", MaxRetries: 1})
	if err != nil {
		return err
	}
	_ = s3.MakeBucket(ctx, name, minio.MakeBucketOptions{}) // an earlier attempt may have
	_, err = s3.PutObject(ctx, name, "ready", bytes.NewReader(make([]byte, 1<<20)), 1<<20, minio.PutObjectOptions{})
	return err
}
