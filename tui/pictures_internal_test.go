//go:build pictures

package tui

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
)

// write writes rows of a table, more and fewer of them as time goes by.
func write(ctx context.Context, src *client.Client, table string, n int) {
	for i := 0; ctx.Err() == nil; i++ {
		_, _ = src.Put(ctx, table, "row-"+strconv.Itoa(i), make([]byte, 200+90*n), client.WriteOptions{}) // failures are part of the scenario
		for range n % 4 {
			_, _ = src.Get(ctx, table, "row-0", client.ReadOptions{})
		}
		wave := 1.3 + math.Sin(float64(i)/(25+10*float64(n)))
		select {
		case <-time.After(time.Duration(wave * float64(40+30*n) * float64(time.Millisecond))):
		case <-ctx.Done():
		}
	}
}

// coordinate uses the table etcd as an application does: with watches, contended locks and changing rows.
func coordinate(ctx context.Context, src *client.Client, all *sync.WaitGroup) {
	for i, name := range []string{"leader", "leader", "leader", "jobs/invoices", "jobs/invoices", "jobs/mail"} {
		host := "worker-" + strconv.Itoa(i+1)
		all.Go(func() { _, _ = src.Lock(ctx, "etcd", name, client.LockOptions{Value: []byte(host)}) })
		all.Go(func() {
			for range src.Watch(ctx, "etcd", client.WatchOptions{Prefix: "services/"}) {
				continue
			}
		})
		all.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				value := fmt.Sprintf(`{"address":"10.0.0.%d:8080","requests":%d}`, 11+i, n*(17+i))
				_, _ = src.Put(ctx, "etcd", "services/"+host, []byte(value), client.WriteOptions{})
				<-time.After(time.Duration(900+300*i) * time.Millisecond)
			}
		})
	}
}

// This test draws the pictures of the README and the manual from a real cluster, as
// `make generate` starts it: TIDAL_PICTURES names its directory.
func TestPicturesAreDrawnFromRealCluster(t *testing.T) {
	dir := os.Getenv("TIDAL_PICTURES")
	if dir == "" {
		t.Fatal("run make generate")
	}
	var dev struct {
		Nodes []struct {
			Port int `json:"port"`
			PID  int `json:"pid"`
		} `json:"nodes"`
	}
	b, err := os.ReadFile(filepath.Join(dir, "dev.json"))
	if err == nil {
		err = json.Unmarshal(b, &dev)
	}
	if err != nil {
		t.Fatal(err)
	}
	admin := filepath.Join(dir, "certs", "clients", "admin")
	pair, err := pki.LoadClient(pki.Files{
		CA: filepath.Join(dir, "certs", "bundle.crt"), Cert: filepath.Join(admin, "tls.crt"), Key: filepath.Join(admin, "tls.key"),
	}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	o := client.Options{TLS: pair.NodeTLS("")}
	for _, n := range dev.Nodes {
		o.Endpoints = append(o.Endpoints, "https://127.0.0.1:"+strconv.Itoa(n.Port))
	}
	src, err := client.New(o)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	f := newFeed(src, "prod", DefaultInterval)
	f.run(ctx)
	f.tasks.Go(func() { f.pollRolls(ctx, src) })
	f.tasks.Go(func() { f.followFocus(ctx) })
	var writers sync.WaitGroup
	defer func() {
		cancel()
		f.tasks.Wait()
		writers.Wait()
	}()
	for i, name := range []string{"orders", "sessions", "users", "carts", "invoices", "audit", "prices", "stock", "mail", "search"} {
		if _, _, err = src.PutTable(ctx, name, api.TableSettings{NoHistory: true}); err != nil {
			t.Fatal(err)
		}
		o.Endpoints = append(o.Endpoints[1:], o.Endpoints[0]) // requests enter at all nodes
		var writer *client.Client
		if writer, err = client.New(o); err != nil {
			t.Fatal(err)
		}
		writers.Go(func() { write(ctx, writer, name, i) })
	}
	coordinate(ctx, src, &writers)
	m := screenOf(t, f, "dark", false, 120, 26)
	m.now = time.Now
	watch := func(d time.Duration, keys ...string) {
		m.press(keys...)
		for end := time.Now().Add(d); time.Now().Before(end); {
			<-time.After(frameEvery)
			m.Update(tickMsg{})
		}
	}
	shoot := func(name string) {
		path := filepath.Join("..", "docs", "img", name+".svg")
		if err = os.WriteFile(path, []byte(svg(strings.Split(m.View(), "\n"), m.w, strings.Contains(name, "light"))), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	watch(65*time.Second, "2", "s", "s", "s", "s", "s", "s", "j", "j") // until a minute of writes can be seen
	shoot("top-tables")
	watch(time.Second, "1")
	shoot("top-nodes")
	watch(time.Second, "2", "/", "orders", "enter", "g")
	watch(time.Second, "enter")
	shoot("top-table")
	m.press("o", "tab")
	shoot("top-handover")
	m.press("esc")
	watch(2*time.Second, "2", "esc", "/", "etcd", "enter", "g")
	watch(2*time.Second, "enter")
	shoot("top-history")
	watch(6*time.Second, "F")
	shoot("top-changes")
	m.press("2", "esc")
	watch(2*time.Second, "6")
	shoot("top-clients")
	watch(time.Second, "1", "d")
	shoot("top-drain")
	m.press("esc")
	roll := exec.CommandContext(ctx, os.Getenv("TIDAL_BIN"), "roll", "--yes")
	if err = roll.Start(); err != nil {
		t.Fatal(err)
	}
	watchUntil := func(texts ...string) {
		within(t, 2*time.Minute, strings.Join(texts, ", "), func() bool {
			watch(frameEvery)
			return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(m.View(), text) })
		})
	}
	m.press("4")
	watchUntil("1 of 3 nodes done", "to stay ready")
	shoot("top-roll")
	m.Update(tea.WindowSizeMsg{Width: 80, Height: 24})
	m.press("1")
	shoot("top-nodes-roll")
	m.Update(tea.WindowSizeMsg{Width: 120, Height: 26})
	m.press("4")
	if err = roll.Wait(); err != nil {
		t.Fatal(err)
	}
	watchUntil("REPORT")
	m.Update(tea.WindowSizeMsg{Width: 80, Height: 19}) // the README has room for the report, not for the events
	watchUntil("all well", "3 of 3 nodes done", "all nodes")
	shoot("top-roll-report")
	m.Update(tea.WindowSizeMsg{Width: 120, Height: 26})
	m.press("1")
	last := dev.Nodes[len(dev.Nodes)-1]
	defer func() { _ = syscall.Kill(last.PID, syscall.SIGCONT) }() // whatever happens
	if err = syscall.Kill(last.PID, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	watch(6 * time.Second)
	shoot("top-trouble")
	watch(time.Second, "!")
	shoot("top-problems")
	watch(time.Second, "3")
	shoot("top-events")
	if err = syscall.Kill(last.PID, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	m.th, err = newTheme("light", false)
	if err != nil {
		t.Fatal(err)
	}
	watch(8*time.Second, "1")
	shoot("top-light")
	m.Update(tea.WindowSizeMsg{Width: 40, Height: 10})
	shoot("top-light-small")
}

// This test draws the frame that TestTopSteersARollOfPatroni has saved in the folder TIDAL_FRAMES.
func TestPictureOfPatroniIsDrawnFromItsFrame(t *testing.T) {
	frame, err := os.ReadFile(filepath.Join(os.Getenv("TIDAL_FRAMES"), "top-patroni.ansi"))
	if err != nil {
		t.Fatalf("run make generate: %v", err)
	}
	// tmux writes only the changes of attributes, also from line to line, and svg needs them whole.
	var now attributes
	whole := func() string {
		sgr := "\x1b[0"
		if now.bold {
			sgr += ";1"
		}
		if now.fg != "" {
			sgr += ";38;5;" + now.fg
		}
		if now.bg != "" {
			sgr += ";48;5;" + now.bg
		}
		return sgr + "m"
	}
	var lines []string
	for line := range strings.SplitSeq(strings.TrimSuffix(string(frame), "\n"), "\n") {
		start := whole()
		lines = append(lines, start+regexp.MustCompile(`\x1b\[[\d;]*m`).ReplaceAllStringFunc(line, func(change string) string {
			now.set(strings.Trim(change, "\x1b[m"))
			return whole()
		}))
	}
	if err = os.WriteFile("../docs/img/top-patroni.svg", []byte(svg(lines, 80, false)), 0o644); err != nil {
		t.Fatal(err)
	}
}
