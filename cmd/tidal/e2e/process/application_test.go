package process_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/node/api"
	"tidal/node/client"
)

const appPatience = time.Minute

// background is a process whose output a test reads while it runs.
type background struct {
	cmd   *exec.Cmd
	ended chan struct{}
	mu    sync.Mutex
	out   bytes.Buffer // stdout and stderr
}

func startBackground(t *testing.T, cmd *exec.Cmd) *background {
	t.Helper()
	b := &background{cmd: cmd, ended: make(chan struct{})}
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr, cmd.WaitDelay = b, b, harness.DieWithParent(), time.Second
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(b.ended)
		_ = cmd.Wait()
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-b.ended
	})
	return b
}

func (b *background) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.out.Write(p)
}

func (b *background) output() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.out.String()
}

func (b *background) prints(t *testing.T, want string) {
	t.Helper()
	eventually(t, appPatience, func() error {
		if out := b.output(); !strings.Contains(out, want) {
			return fmt.Errorf("%v has not printed %q:\n%s", b.cmd.Args, want, out)
		}
		return nil
	})
}

func (b *background) exits(t *testing.T, code int) {
	t.Helper()
	select {
	case <-b.ended:
	case <-time.After(appPatience):
		t.Fatalf("%v still runs:\n%s", b.cmd.Args, b.output())
	}
	if got := b.cmd.ProcessState.ExitCode(); got != code {
		t.Fatalf("%v: exit %d, want %d\n%s", b.cmd.Args, got, code, b.output())
	}
}

func (c *cluster) urls() (all []string) {
	for _, n := range c.nodes {
		all = append(all, c.scheme()+n.listen)
	}
	return all
}

// appClient creates the history table app, and returns a client of all nodes.
func (c *cluster) appClient(t *testing.T) *client.Client {
	t.Helper()
	cl, err := client.New(client.Options{Endpoints: c.urls(), TLS: c.tls})
	if err == nil {
		t.Cleanup(cl.Close)
		_, _, err = cl.PutTable(t.Context(), "app", api.TableSettings{History: "1h"})
	}
	if err != nil {
		t.Fatal(err)
	}
	return cl
}

// lockCommand returns tidal lock with flags, for a line of shell.
func (c *cluster) lockCommand(t *testing.T, flags, line string) *exec.Cmd {
	t.Helper()
	return c.command(t, append(c.asAdmin(strings.Fields("lock app "+flags)...), "--", "sh", "-c", line)...)
}

func awaitWaiters(t *testing.T, cl *client.Client, name string, n int) {
	t.Helper()
	eventually(t, appPatience, func() error {
		list, err := cl.Locks(t.Context(), "app")
		if !slices.ContainsFunc(list.Locks, func(l api.Lock) bool { return l.Name == name && l.Waiters == n }) {
			return fmt.Errorf("want %d waiters for %s: %+v, %w", n, name, list, err)
		}
		return nil
	})
}

func TestApplicationPageShowsTheCodeOfTheExamples(t *testing.T) {
	read := func(name string) string {
		text, err := os.ReadFile("../../../../" + name)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	sources := map[string]string{"go": read("examples/application/recipes.go"), "python": read("examples/application/app.py")}
	blocks := regexp.MustCompile("(?s)```(go|python)\n(.*?)```").FindAllStringSubmatch(read("docs/develop/application.md"), -1)
	for _, block := range blocks {
		if !strings.Contains(sources[block[1]], block[2]) {
			t.Errorf("the example differs from the page's\n%s", block[2])
		}
	}
	if len(blocks) != 8 {
		t.Errorf("the page has %d blocks of code, want four recipes in two languages", len(blocks))
	}
}

func TestApplicationRecipesWork(t *testing.T) {
	t.Parallel()
	for _, language := range []string{"go", "python"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			program := []string{"python3", "-B", "../../../../examples/application/app.py"}
			if language == "python" {
				need(t, "python3")
			}
			c := newCluster(t, clusterOptions{nodes: 1, direct: true})
			if language == "go" {
				program = []string{filepath.Join(t.TempDir(), "application")}
				if out, err := exec.Command("go", "build", "-o", program[0], "tidal/examples/application").CombinedOutput(); err != nil {
					t.Fatalf("%v\n%s", err, out)
				}
			}
			c.startAll(t)
			r := recipes{t, c, c.appClient(t), append(program, "-endpoints", c.urls()[0], "-certs", c.certs())}
			r.config()
			r.leader()
			r.session()
			r.queue()
		})
	}
}

// recipes runs the program of one language.
type recipes struct {
	t       *testing.T
	c       *cluster
	cl      *client.Client
	program []string
}

func (r recipes) start(args ...string) *background {
	return startBackground(r.t, exec.Command(r.program[0], slices.Concat(r.program[1:], args)...))
}

func (r recipes) stop(b *background) {
	_ = b.cmd.Process.Signal(syscall.SIGTERM)
	b.exits(r.t, 0)
}

func (r recipes) write(changes ...api.Change) {
	if _, err := r.cl.Batch(r.t.Context(), "app", changes, client.BatchOptions{}); err != nil {
		r.t.Fatal(err)
	}
}

// await waits until a row has a value, or with "" until it is missing.
func (r recipes) await(key, want string) {
	r.t.Helper()
	eventually(r.t, appPatience, func() error {
		if row, err := r.cl.Get(r.t.Context(), "app", key, client.ReadOptions{}); string(row.Value) != want {
			return fmt.Errorf("%s is %q, want %q: %w", key, row.Value, want, err)
		}
		return nil
	})
}

func (r recipes) config() {
	r.write(api.Change{Key: "config/a", Value: []byte("1")}, api.Change{Key: "other"})
	watcher := r.start("config")
	watcher.prints(r.t, `{"config/a":"1"}`)
	r.c.nodes[0].kill()
	r.c.startAll(r.t)
	r.write(api.Change{Key: "config/a", Delete: true}, api.Change{Key: "config/b", Value: []byte("2")})
	watcher.prints(r.t, `{"config/a":"1"}`+"\n"+`{"config/b":"2"}`)
	r.stop(watcher)
}

func (r recipes) leader() {
	first := r.start("leader", "first")
	r.await("schedule", "planned by first")
	second := r.start("leader", "second")
	awaitWaiters(r.t, r.cl, "leader", 1)
	r.c.admin(r.t, 9, "lock app leader --no-wait true", `held by "first"`)
	r.await("schedule", "planned by first")
	r.stop(first)
	r.await("schedule", "planned by second")
	r.stop(second)
}

func (r recipes) session() {
	member := r.start("session", "ada")
	r.await("members/ada", "up")
	r.stop(member)
	r.await("members/ada", "")
	r.await("logins/ada", "token")
	r.c.admin(r.t, 0, "leases list app", "30m0s")
}

func (r recipes) queue() {
	// A crashed worker has left a claim.
	r.c.admin(r.t, 0, "rows put app queue/claims/0 crashed --ttl 2s")
	workers := []*background{r.start("worker"), r.start("worker")}
	const jobs = 10
	for i := range jobs {
		r.write(api.Change{Key: fmt.Sprint("queue/jobs/", i), Value: fmt.Append(nil, "job ", i)})
	}
	for i := range jobs {
		r.await(fmt.Sprint("results/", i), fmt.Sprint("JOB ", i))
	}
	got, err := r.cl.Txn(r.t.Context(), "app", api.Txn{Then: []api.Operation{{Prefix: "results/", Get: true}, {Prefix: "queue/", Get: true}}}, client.BatchOptions{})
	if err != nil || len(got.Results[1].Rows) > 0 || slices.ContainsFunc(got.Results[0].Rows, func(row api.HistoryRow) bool { return row.Version != row.Created }) {
		r.t.Errorf("a result was written twice, or the queue is not empty: %+v, %v", got, err)
	}
	for _, w := range workers {
		if out := w.output(); out != "" {
			r.t.Errorf("a worker printed %s", out)
		}
	}
}

func TestCommandsWatchAndChangeAHistoryTable(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{nodes: 1, direct: true})
	c.startAll(t)
	c.admin(t, 0, "tables create app")
	c.admin(t, 1, "rows watch app", "tidal tables history app 1h")
	c.admin(t, 0, "tables history app 1h")
	watch := startBackground(t, c.command(t, c.asAdmin("rows", "watch", "app", "--prefix", "p/", "--previous", "--limit", "4")...))
	watch.prints(t, "watching table app at version 2-1\n")
	lease := regexp.MustCompile(`[0-9a-f]{16}`).FindString(c.admin(t, 0, "leases grant app --ttl 1h"))
	c.admin(t, 0, "rows put app p/a \x1b[2J --lease "+lease)
	c.admin(t, 0, "leases show app "+lease, "1h0m0s", "p/a")
	c.admin(t, 0, "leases renew app "+lease, lease)
	file := filepath.Join(c.dir, "txn.json")
	const txn = "\ufeff" + `{"if":[{"key":"p/b","exists":false}],` + "\r\n" + `"then":[{"key":"p/b","value":"1"},{"key":"p/c","value":"2"}]}`
	if err := os.WriteFile(file, []byte(txn), 0o600); err != nil {
		t.Fatal(err)
	}
	c.admin(t, 0, "rows txn app "+file, `"succeeded": true`)
	c.admin(t, 7, "rows txn app "+file, `"succeeded": false`)
	c.admin(t, 0, "leases remove app "+lease)
	c.admin(t, 2, "rows remove app --prefix=", "every row")
	c.admin(t, 0, "rows remove app --prefix p/", "deleted 2 rows")
	c.admin(t, 0, "rows list app --at 2-3 --keys-only", "KEY\np/a\np/b\np/c\n")
	c.admin(t, 0, "rows list app --at 2-4 --count", "2\n")
	c.admin(t, 0, "rows put app \xff v -o json", `"key_base64": "/w=="`)
	watch.exits(t, 0)
	watch.prints(t, `2-2  put     p/a  "\x1b[2J"
2-3  put     p/b  1
2-3  put     p/c  2
2-4  delete  p/a  (was "\x1b[2J")
2-5  delete  p/b  (was 1)
`)
}

func TestLockCommandStopsItsCommandWhenTheLockIsLost(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{nodes: 1, direct: true})
	c.startAll(t)
	cl := c.appClient(t)
	plain := startBackground(t, c.lockCommand(t, "l", `echo "token $TIDAL_LOCK_TOKEN"; exit 42`))
	plain.exits(t, 42)
	if plain.output() != "token 2\n" {
		t.Errorf("it printed %q", plain.output())
	}

	// A signal goes to the command, which keeps the lock until it ends.
	const waits = "echo holds; sleep 120 & wait"
	signalled := startBackground(t, c.lockCommand(t, "l", "trap 'exit 3' TERM; "+waits))
	signalled.prints(t, "holds")
	c.admin(t, 9, "lock app l --max-wait 1s true", "still held after 1s")
	revoked := startBackground(t, c.lockCommand(t, "l --holder second", "trap 'echo stops; exit' TERM; "+waits))
	awaitWaiters(t, cl, "l", 1)
	_ = signalled.cmd.Process.Signal(syscall.SIGTERM)
	signalled.exits(t, 3)
	revoked.prints(t, "holds")
	c.admin(t, 0, "leases remove app "+strings.Fields(c.admin(t, 0, "leases locks app", "second"))[7])
	revoked.exits(t, 11)
	revoked.prints(t, "stops\ntidal: lock l of table app is lost")

	c.admin(t, 0, "rows put app jobs/schedule daily")
	c.admin(t, 9, "lock app jobs --no-wait true", `held by the row "jobs/schedule"`)
	blocked := startBackground(t, c.lockCommand(t, "jobs", "true"))
	blocked.prints(t, "the row jobs/schedule blocks lock jobs")
	c.admin(t, 0, "leases locks app", "blocked by the row jobs/schedule")
	c.admin(t, 0, "rows remove app jobs/schedule")
	blocked.exits(t, 0)

	// The command and its child ignore SIGTERM, and hold a pipe open for as long as they live.
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	cmd := c.lockCommand(t, "l --ttl 5s", "trap '' TERM; "+waits)
	cmd.Stdin = w
	cmd.Args[len(cmd.Args)-1] = "exec 3>&0; " + cmd.Args[len(cmd.Args)-1]
	cutOff := startBackground(t, cmd)
	_ = w.Close()
	cutOff.prints(t, "holds")
	c.nodes[0].kill()
	_ = r.SetReadDeadline(time.Now().Add(appPatience))
	if _, err = r.Read(make([]byte, 1)); os.IsTimeout(err) {
		t.Error("the command's child outlives the lock")
	}
	cutOff.exits(t, 11)
	cutOff.prints(t, "not renewed in time")
}

func TestPythonOfThePageOnConnectingRunsAsPrinted(t *testing.T) {
	t.Parallel()
	need(t, "python3")
	page, err := os.ReadFile("../../../../docs/develop/connect.md")
	if err != nil {
		t.Fatal(err)
	}
	library, err := filepath.Abs("../../../../examples/application")
	if err != nil {
		t.Fatal(err)
	}
	c := newCluster(t, clusterOptions{direct: true})
	c.startAll(t)
	c.admin(t, 0, "tables create invoices")
	c.exits(t, 0, []string{"certs", "issue", "client", "billing=writer", "--dir", c.certs()})
	clients := filepath.Join(c.certs(), "clients")
	if err = os.Link(filepath.Join(c.certs(), "bundle.crt"), filepath.Join(clients, "billing", "bundle.crt")); err != nil {
		t.Fatal(err)
	}
	var program strings.Builder
	for _, block := range regexp.MustCompile("(?s)```python\n(.*?)```").FindAllSubmatch(page, -1) {
		program.Write(block[1])
	}
	atNode := regexp.MustCompile(`https://node-.\.example\.com:8433`).ReplaceAllString(program.String(), c.urls()[0])
	python := exec.CommandContext(t.Context(), "python3", "-B", "-c", atNode)
	python.Dir, python.Env = clients, append(harness.Environment(), "PYTHONPATH="+library)
	if out, err := python.CombinedOutput(); err != nil || string(out) != "b'paid'\nb'open'\nNone\n" {
		t.Errorf("the program printed %q: %v", out, err)
	}
}
