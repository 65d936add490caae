//go:build unix

package archive

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node"
	"tidal/node/api"
	"tidal/node/backup/bucket"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/sleep"
)

// site is a cluster of one node, and an archiver whose steps the test takes itself.
type site struct {
	*testing.T

	cl         *client.Client
	dir        string
	archiver   *Archiver
	identities Identities
	warnings   []string
}

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{T: t, dir: t.TempDir()}
	s.startNode()
	keyFile := filepath.Join(t.TempDir(), "key")
	public, err := GenerateKey(keyFile, time.Now())
	s.check(err)
	s.identities, err = ReadIdentities([]string{keyFile})
	s.check(err)
	o := Options{Client: s.cl, Every: time.Millisecond, BaseEvery: time.Hour, Rate: 1 << 40, Now: time.Now, Log: slog.New(slog.NewTextHandler(t.Output(), nil))}
	o.Recipients, err = ParseRecipients([]string{public})
	s.check(err)
	o.Store, err = bucket.Open(s.dir, bucket.Options{})
	s.check(err)
	s.archiver = New(o)
	s.check(s.archiver.prepare(t.Context()))
	return s
}

func (s *site) startNode() {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	s.check(err)
	url, c := "http://"+l.Addr().String(), config.Default()
	c.Node.ID, c.Node.Data, c.Node.Listen, c.Node.Advertise, c.Node.DrainDelay = "a", s.TempDir(), l.Addr().String(), url, "0s"
	c.Disk = config.Disk{Ballast: "1MiB", Reserve: "16MiB", Cache: "8MiB"}
	c.Cluster.Name, c.Cluster.Members = "test", map[string]string{"a": url}
	ended := make(chan error, 1)
	go func() {
		ended <- node.Run(context.WithoutCancel(s.Context()), s.Context().Done(), node.Options{
			Config: c, Version: "test", Log: slog.New(slog.DiscardHandler), Disk: vfs.NewMem(), Dial: new(net.Dialer).DialContext,
			Listen: func(context.Context, string, string) (net.Listener, error) { return l, nil },
		})
	}()
	s.Cleanup(func() { <-ended })
	s.cl, err = client.New(client.Options{Endpoints: []string{url}, Timeout: time.Minute})
	s.check(err)
	s.Cleanup(s.cl.Close)
	s.await("the node", func() bool {
		health, _ := s.cl.Health(s.Context(), url)
		return health.Status == "ok"
	})
}

func (s *site) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) await(what string, holds func() bool) {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
	defer cancel()
	for !holds() {
		if !sleep.For(ctx, 5*time.Millisecond) {
			s.Fatalf("waited in vain for %s", what)
		}
	}
}

// now returns a time that lies between the stamps of the writes before and after the call.
func (s *site) now() time.Time {
	at := time.Now().Truncate(time.Millisecond).Add(time.Millisecond)
	s.await("the clock", func() bool { return time.Since(at) > time.Millisecond })
	return at
}

func (s *site) create(table string, history api.History) {
	s.Helper()
	_, _, err := s.cl.PutTable(s.Context(), table, api.TableSettings{History: history, NoHistory: history == ""})
	s.check(err)
	if history != "" {
		_, err = s.cl.CurrentVersion(s.Context(), table) // its owner has switched then
		s.check(err)
	}
}

func (s *site) put(table, key, value string) api.Version {
	s.Helper()
	v, err := s.cl.Put(s.Context(), table, key, []byte(value), client.WriteOptions{})
	s.check(err)
	return v
}

func (s *site) begin() *run {
	s.Helper()
	r, err := s.archiver.beginRun(s.Context(), "")
	s.check(err)
	s.Cleanup(r.release)
	return r
}

// step stores a segment. If that finds tables to copy, or does not see a scan end, it stores another.
func (s *site) step(r *run) {
	s.Helper()
	s.check(r.round(s.Context(), true))
	for len(r.tables.wanted) > 0 || r.scans.small.done != nil {
		r.copies.startCopy(s.Context(), r.clock)
		if r.copies.running > 0 {
			r.copies.endCopy(s.Context(), <-r.copies.ended)
		}
		if r.scans.small.done != nil {
			<-r.scans.small.done
		}
		s.check(r.round(s.Context(), true))
	}
	r.reporter.report(s.Context(), nil)
}

func (s *site) readOptions() ReadOptions {
	s.warnings = nil
	return ReadOptions{Identities: s.identities, Progress: func(string, int64, int64) {}, Warn: func(message string) { s.warnings = append(s.warnings, message) }}
}

func (s *site) prepare(target Target) (*Snapshot, error) {
	a, err := Open(s.Context(), s.archiver.o.Store, OpenOptions{Now: time.Now()})
	if err != nil {
		return nil, err
	}
	snapshot, err := a.Prepare(s.Context(), target, s.readOptions())
	if err == nil {
		s.Cleanup(snapshot.Close)
	}
	return snapshot, err
}

// describe returns the tables of a snapshot with their rows, and the names of those that it lacks or has too old.
func (s *site) describe(snapshot *Snapshot) string {
	s.Helper()
	var words []string
	for _, source := range snapshot.Tables {
		words = append(words, source.Name+":")
		for row, err := range source.Rows {
			s.check(err)
			words = append(words, fmt.Sprintf("%s=%s", row.Key, row.Value))
		}
	}
	for _, gap := range slices.Concat(snapshot.Missing, snapshot.Stale()) {
		words = append(words, "!"+gap.Table)
	}
	return strings.Join(words, " ")
}

func (s *site) expect(target Target, want string) *Snapshot {
	s.Helper()
	snapshot, err := s.prepare(target)
	s.check(err)
	if got := s.describe(snapshot); got != want {
		s.Errorf("got %q, want %q", got, want)
	}
	return snapshot
}
