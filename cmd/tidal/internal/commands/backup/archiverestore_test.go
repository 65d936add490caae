//go:build unix

package backup_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/urfave/cli/v2"

	command "tidal/cmd/tidal/internal/commands/backup"
	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/roll/contexts"
)

// applicationKey is the row that applications write during a restore.
const applicationKey = "b-application"

// disaster is the restore of an archive into an empty cluster, by the real command.
type disaster struct {
	*world

	want   restored
	web    *http.Client  // of the applications, which repeat no request
	turn   chan struct{} // a lock that does not stop virtual time
	served map[string]bool
	wrote  map[string]bool
}

// restoreBesideApplications loses all disks, and restores an earlier state of the bucket. The restore
// is interrupted at any request, and the archive grows before the printed hint is run.
func (w *world) restoreBesideApplications(earlier *faultyStore) {
	want, err := w.restore(earlier, time.Time{})
	w.check(err)
	w.stopNodes(w.machines...)
	for _, m := range w.machines {
		m.disk = vfs.NewMem()
		m.dir = w.TempDir()
	}
	w.cl = w.connect(w.net.DialFrom("127.0.0.1"))
	w.startNodes()
	d := &disaster{world: w, want: want, turn: make(chan struct{}, 1), served: map[string]bool{}, wrote: map[string]bool{}}
	d.web = &http.Client{Transport: &http.Transport{DialContext: w.net.DialFrom("127.0.0.1")}}
	defer d.web.CloseIdleConnections()

	dir := w.TempDir()
	d.save(earlier, dir)
	line := []string{"tidal", "backup", "restore", dir, "--endpoint", d.endpoint()}
	requests := 10 + 8*len(want.Tables)
	for _, interruptAt := range []int{1 + w.random.IntN(requests), 1 + w.random.IntN(requests), math.MaxInt} {
		err = d.runCommand(line, interruptAt)
		w.notef("%s, interrupted at request %d: %v; hint: %s", line, interruptAt, err, contexts.HintOf(err))
		_, hint, hasHint := strings.Cut(contexts.HintOf(err), "to continue, run `")
		if !hasHint && !errors.Is(err, context.Canceled) {
			break
		}
		if !hasHint {
			continue // nothing was written
		}
		w.pass(time.Second)
		d.save(w.store.frozen(), dir)
		if wasKilled := d.hasClosedTable() && w.random.IntN(3) == 0; !wasKilled { // else the same command must do
			line = strings.Fields(strings.TrimSuffix(hint, "`"))
		}
	}
	w.check(err)
	d.useTables()
	d.checkResult()
}

func (d *disaster) endpoint() string { return "http://" + d.machines[0].address }

func (d *disaster) save(store *faultyStore, dir string) {
	for name, content := range store.objects {
		d.check(os.MkdirAll(filepath.Join(dir, path.Dir(name)), 0o700))
		d.check(os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
}

func (d *disaster) hasClosedTable() bool {
	tables, err := d.cl.Tables(d.Context())
	d.check(err)
	return slices.ContainsFunc(tables, func(t api.Table) bool { return t.Restore.Closed })
}

// observedConn calls a function before each write, which is about once for each request.
type observedConn struct {
	net.Conn

	beforeWrite func()
}

func (c observedConn) Write(p []byte) (int, error) {
	c.beforeWrite()
	return c.Conn.Write(p)
}

// runCommand lets the applications use all tables before each request. The request at which it
// interrupts the command may still arrive.
func (d *disaster) runCommand(line []string, interruptAt int) error {
	ctx, interrupt := context.WithCancel(d.Context())
	defer interrupt()
	var requests atomic.Int64
	beforeWrite := func() {
		d.useTables()
		if requests.Add(1) == int64(interruptAt) {
			interrupt()
		}
	}
	sh := console.App{
		Stdout: d.world,
		Stderr: d.world,
		Env:    func(string) (string, bool) { return "", false },
		Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := d.net.DialFrom("127.0.0.1")(ctx, network, address)
			return observedConn{conn, beforeWrite}, err
		},
	}
	backupCommand := command.Command(sh)
	for _, c := range append(backupCommand.Subcommands, backupCommand) {
		c.HideHelp = true // parallel trials would share that flag
	}
	program := &cli.App{Commands: []*cli.Command{backupCommand}, HideHelp: true, ExitErrHandler: func(*cli.Context, error) {}}
	return program.RunContext(ctx, slices.Concat(line[:3], line[4:], line[3:4])) // the library wants the flags first
}

// useTables writes to each table and reads it. It must be unavailable or complete.
func (d *disaster) useTables() {
	d.turn <- struct{}{}
	defer func() { <-d.turn }()
	for _, table := range d.want.Tables {
		name := table.Name
		if d.served[name] {
			continue
		}
		put, _ := http.NewRequest(http.MethodPut, d.endpoint()+"/v1/tables/"+name+"/rows/"+applicationKey, nil)
		if answer, err := d.web.Do(put); err == nil {
			_, _ = io.Copy(io.Discard, answer.Body)
			answer.Body.Close()
			d.wrote[name] = answer.StatusCode < http.StatusMultipleChoices
		}
		rows, err := d.readRows(name)
		delete(rows, applicationKey)
		notCreatedYet := api.CodeOf(err) == api.CodeTableNotFound && len(d.served) == 0
		unavailable := notCreatedYet || api.CodeOf(err) == api.CodeNotReady
		switch {
		case unavailable && !d.wrote[name]:
		case err != nil, fmt.Sprint(rows) != d.want.items[name], d.wrote[name] && table.ReadOnly:
			d.Errorf("an application finds table %s with %v (%v), and has written: %t; want %s", name, rows, err, d.wrote[name], d.want.items[name])
		default:
			d.served[name] = true
		}
	}
}

func (d *disaster) readRows(table string) (map[string]string, error) {
	page, err := d.cl.PageAt(d.Context(), d.endpoint(), table, client.ScanOptions{})
	rows := map[string]string{}
	for _, row := range page.Rows {
		rows[row.Key] = string(row.Value)
	}
	return rows, err
}

func (d *disaster) checkResult() {
	for _, table := range d.want.Tables {
		rows, err := d.readRows(table.Name)
		d.check(err)
		if _, kept := rows[applicationKey]; kept != d.wrote[table.Name] {
			d.Errorf("table %s has %v, and the application has written: %t", table.Name, rows, d.wrote[table.Name])
		}
		t, err := d.cl.Table(d.Context(), table.Name)
		d.check(err)
		got := fmt.Sprint(tableSettings{*t.WantedReplicas, t.History, t.ReadOnly, t.Limits, t.PreferredZones})
		if want := d.want.items[settingsOf(t.Name)]; got != want {
			d.Errorf("table %s has the settings %s, want %s", t.Name, got, want)
		}
	}
}
