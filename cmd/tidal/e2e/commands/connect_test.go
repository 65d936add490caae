package commands_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// pythonCommand returns a command for a program that can import tidal.py.
func pythonCommand(t *testing.T, program string) *exec.Cmd {
	t.Helper()
	rig.Need(t, "python3")
	library, err := filepath.Abs("../../../../examples/application")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("python3", "-B", "-u", "-c", program)
	cmd.Env = append(harness.Environment(), "PYTHONPATH="+library)
	return cmd
}

// python starts a program in which app is the table. Each call of resume ends one input().
func (r *recipes) python(program string) (b *rig.Background, resume func()) {
	cmd := pythonCommand(r.t, fmt.Sprintf("import io, os, time, tidal\napp = tidal.Table([%q], %q, 'app')\n%s", r.endpoints[0], r.certs, program))
	stdin, err := cmd.StdinPipe()
	if err != nil {
		r.t.Fatal(err)
	}
	return rig.StartBackground(r.t, cmd), func() { _, _ = fmt.Fprintln(stdin) }
}

func TestProgramsOfThePageOnConnectingRunWithBothKindsOfFolder(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	page, err := os.ReadFile("../../../../docs/develop/connect.md")
	if err != nil {
		t.Fatal(err)
	}
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	c.Admin(t, 0, "tables create invoices")
	block := regexp.MustCompile("(?s)```python\n(.*?)```").FindSubmatch(page)[1]
	program := regexp.MustCompile(`https://node-.\.example\.com:8433`).ReplaceAllString(string(block), c.URLs()[0])
	example := buildExample(t, "go-client")
	run := func(folder string, flags ...string) {
		python := pythonCommand(t, program)
		python.Dir = filepath.Dir(folder)
		rig.StartBackground(t, python).Prints(t, "b'open'\nNone\n")
		rig.StartBackground(t, exec.Command(example, flags...)).Exits(t, 0)
	}

	c.IssueWith(t, "billing=writer", "--table", "invoices")
	copied := filepath.Join(c.Certs(), "clients", "billing")
	if err = os.Link(filepath.Join(c.Certs(), "bundle.crt"), filepath.Join(copied, "bundle.crt")); err != nil {
		t.Fatal(err)
	}
	run(copied, "-certs", copied, "-endpoints", c.URLs()[0])

	c.Admin(t, 0, "certs auto on --dir "+c.Certs())
	enrolled := c.EnrolWith(t, "billing", "--table invoices")
	run(enrolled, "-credentials", enrolled)
}

func TestPythonRepeatsAFileAndStoresTextAsUTF8(t *testing.T) {
	t.Parallel()
	r := newRecipes(t, 0, nil)
	r.gate.once("PUT ", hangUp)
	program, _ := r.python(`app.put("k", io.StringIO("caf\u00e9"))`)
	program.Exits(t, 0)
	r.await("k", "café")
}

func TestPythonReplacesAPositionThatIsOldOrOfADroppedTable(t *testing.T) {
	t.Parallel()
	r := newRecipes(t, 0, nil)
	program, resume := r.python(`
app.put("k", "first")
later = time.time() + 900
time.time = lambda: later
app.put("k", "later")
input("written")
app.put("k", "again")`)
	program.Prints(t, "written")
	first, later := r.gate.await(t, 1, "first")[0], r.gate.await(t, 1, "later")[0]
	if position := later.header.Get(api.HeaderPosition); position == first.header.Get(api.HeaderPosition) {
		t.Errorf("the position %q is still sent after 15 minutes", position)
	}
	r.recreate()
	resume()
	program.Exits(t, 0)
	r.await("k", "again")
}

func (r *recipes) recreate() {
	if a := r.c.Must(r.t, 0, http.MethodDelete, "/v1/tables/app", "", nil); a.Status != http.StatusNoContent {
		r.t.Fatal(a)
	}
	r.cl = r.c.AppClient(r.t)
}

func TestPythonRepeatsNoWriteInARecreatedTable(t *testing.T) {
	t.Parallel()
	r := newRecipes(t, 0, nil)
	r.gate.on("second", r.gate.loseAnswer)
	program, _ := r.python("app.put('k', 'first')\napp.put('k', 'second')")
	r.await("k", "second")
	r.recreate()
	r.gate.heal()
	program.Exits(t, 1)
	r.await("k", "")
}

func TestPythonCallsNoWriteRefusedThatMayBeApplied(t *testing.T) {
	t.Parallel()
	r := newRecipes(t, 0, nil)
	r.gate.on("PUT ", r.gate.loseAnswer)
	program, _ := r.python("app.put('k', 'v')")
	r.await("k", "v")
	r.gate.on("PUT ", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"code":"disk-full","detail":"no space"}`, http.StatusInsufficientStorage)
	})
	program.Prints(t, "ConnectionError: the outcome is unknown")
}

func TestPythonLockHasRisingTokensAndEndsAProcessWithoutStderr(t *testing.T) {
	t.Parallel()
	r := newRecipes(t, 0, nil)
	program, _ := r.python(`
for _ in range(2):
    with app.lock("l") as lock:
        print(lock.token)
with app.lock("l"):
    os.close(2)
    print("holds")
    time.sleep(600)`)
	program.Prints(t, "2\n4\nholds")
	r.remove(r.rows("l/")[0].Key)
	program.Exits(t, 1)
}

func TestPythonWorksThroughTheProxy(t *testing.T) {
	t.Parallel()
	r := newRecipes(t, 0, nil)
	address := rig.FreePorts(t, 1)[0]
	rig.StartBackground(t, r.c.Command(t, "proxy", "--listen", address, "--endpoint", r.c.URLs()[0]))
	r.endpoints = []string{"http://" + address}
	program, _ := r.python(`
with app.lock("l") as lock:
    app.txn([lock.held], [{"key": "k", "value": b"\xff"}])
assert app.get("k") == b"\xff"
assert app._read_position()`)
	program.Exits(t, 0)
}
